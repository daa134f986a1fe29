//! The pool that the page on PostgreSQL advises gets past connections that a failover left silent.

#[expect(unreachable_pub, reason = "it is the text of the page")]
mod snippet;

use std::time::Duration;

use n_and_i_postgres::parse_url;
use n_and_i_test_support::{FaultProxy, TestDatabase, eventually_async};
use sqlx::PgPool;
use sqlx::pool::PoolConnection;
use sqlx::postgres::Postgres;
use tokio::time::timeout;

/// Returns the page's pool, the proxy in front of its server, and all connections that it allows.
async fn full_pool(database: &TestDatabase) -> (PgPool, FaultProxy, Vec<PoolConnection<Postgres>>) {
    let proxy = FaultProxy::start(database.port());
    let url = format!("postgres://postgres@127.0.0.1:{}/{}", proxy.port(), database.name());
    let pool = snippet::pool(parse_url(&url).unwrap());
    let mut connections = Vec::new();
    for _ in 0..pool.options().get_max_connections() {
        connections.push(pool.acquire().await.unwrap());
    }
    (pool, proxy, connections)
}

#[test]
fn the_page_shows_the_tested_pool() {
    let page = include_str!("../../../../docs/operations/postgres.md");
    assert!(page.contains(include_str!("pool/snippet.rs")));
}

#[tokio::test]
async fn a_query_succeeds_although_all_idle_pool_connections_are_unresponsive() {
    let database = TestDatabase::create();
    let (pool, proxy, connections) = full_pool(&database).await;
    drop(connections);
    let are_idle = || (pool.num_idle() == pool.size() as usize).then_some(());
    eventually_async("all connections are back", are_idle).await;

    proxy.silence();
    sqlx::query("SELECT 1").execute(&pool).await.unwrap();
}

#[tokio::test]
async fn queries_that_time_out_on_silent_connections_free_their_slots() {
    let database = TestDatabase::create();
    let (pool, proxy, connections) = full_pool(&database).await;
    proxy.silence();
    for mut connection in connections {
        let query = sqlx::query("SELECT 1").execute(&mut *connection);
        timeout(Duration::from_millis(10), query).await.unwrap_err();
    }

    sqlx::query("SELECT 1").execute(&pool).await.unwrap();
}

/// Otherwise each query that the client gives up would keep a connection on the server.
#[tokio::test]
async fn the_server_ends_a_query_that_takes_too_long() {
    let database = TestDatabase::create();
    let pool = snippet::pool(parse_url(&database.url()).unwrap());
    let error = sqlx::query("SELECT pg_sleep(600)").execute(&pool).await.unwrap_err();
    assert!(error.to_string().contains("statement timeout"), "{error}");
}
