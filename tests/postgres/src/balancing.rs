//! Placement through PostgreSQL.

use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::check_placement;
use n_and_i_tokio::discover;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::{Database, execute};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long run in real time"]
async fn partitions_are_reassigned_on_uneven_load_a_drain_or_a_worker_failure() {
    let database = Database::new();
    let pool = database.pool(4);
    let registry = PostgresRegistry::connect(&pool).await.unwrap();
    let lose_data = || Handle::current().block_on(execute(&pool, "DELETE FROM n_and_i.groups_1"));
    check_placement(
        |_, config| discover(registry.clone(), config).unwrap(),
        || block_in_place(lose_data),
    );
}
