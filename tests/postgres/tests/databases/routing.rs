//! Owner lookups through PostgreSQL.

use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::check_routing;
use n_and_i_tokio::{discover, gateway};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::{Database, execute};

#[tokio::test(flavor = "multi_thread")]
async fn workers_and_a_gateway_find_the_owners() {
    let database = Database::new().await;
    let pool = database.pool(4);
    let registry = PostgresRegistry::connect(&pool).await.unwrap();
    check_routing(
        |_, config| discover(registry.clone(), config).unwrap(),
        |config| gateway(registry.clone(), config).unwrap(),
        || {
            block_in_place(|| {
                Handle::current().block_on(execute(&pool, "DELETE FROM n_and_i.groups_1"));
            });
        },
    );
}
