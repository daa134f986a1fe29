//! Owner lookups through PostgreSQL.

use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{FaultProxy, PostgresServer, check_routing, check_switchover};
use n_and_i_tokio::discover;
use n_and_i_tokio::routing::gateway;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::database::pool;
use super::{Database, execute};

#[tokio::test(flavor = "multi_thread")]
async fn workers_and_a_gateway_find_the_owners() {
    let database = Database::new();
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "real fault scenario"]
async fn a_gateway_follows_a_switchover_even_if_the_old_server_is_not_fenced() {
    let servers = [PostgresServer::start(), PostgresServer::start()];
    let proxy = FaultProxy::start(servers[0].port());
    let connect = async |port: u16| {
        let url = format!("postgres://postgres@127.0.0.1:{port}/postgres");
        PostgresRegistry::connect(&pool(&url, 2)).await.unwrap()
    };
    let registries = [connect(servers[0].port()).await, connect(servers[1].port()).await];
    let reader = connect(proxy.port()).await;
    check_switchover(
        |server, config| discover(registries[server].clone(), config).unwrap(),
        |config| gateway(reader, config).unwrap(),
        || proxy.redirect(servers[1].port()),
    );
}
