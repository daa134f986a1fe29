//! New credentials for each connection, and connections that outlive the pool's `max_lifetime`.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use n_and_i_core_support::damage::reveals;
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{Log, PostgresServer};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;
use tokio::time::sleep;
use tracing::instrument::WithSubscriber;

use super::{Client, proxied_pool_of, url, warns_of};
use crate::events::assert_documented;
use crate::{ask, execute, pool};

const LIFETIME: Duration = Duration::from_millis(50);
const WARNING: &str = "PostgreSQL connection cannot be replaced";

fn short_lived(url: &str) -> PgPool {
    PgPoolOptions::new().max_lifetime(LIFETIME).connect_lazy(url).unwrap()
}

/// Renews until `is_done`. Every renewal must succeed.
async fn renew_until(client: &mut Client, log: &Log, is_done: impl AsyncFn() -> bool) {
    let started = Instant::now();
    while !is_done().await {
        assert!(started.elapsed() < Duration::from_mins(1), "{:?}", log.events());
        sleep(LIFETIME).await;
        client.renew().with_subscriber(log.clone()).await.unwrap();
    }
}

#[tokio::test]
async fn an_old_connection_stays_in_use_until_a_new_one_logs_in_with_the_rotated_password() {
    let rules = "host all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 password";
    let server = PostgresServer::start_with_files(&[], &[("pg_hba.conf", rules)]);
    let (admin, log) = (pool(&server.url("postgres"), 1), Log::default());
    execute(&admin, "CREATE ROLE worker LOGIN SUPERUSER PASSWORD 'hunter1'").await;
    let token = Arc::new(Mutex::new(Err("no token yet")));
    let supplied = token.clone();
    let pool = short_lived(&server.url("postgres").replace("postgres@", "worker@"));
    let connecting = PostgresRegistry::connect_with(&pool, move |options| {
        ready(supplied.lock().unwrap().map(|token| options.password(token)))
    });
    let (registry, ()) = tokio::join!(connecting.with_subscriber(log.clone()), async {
        warns_of(&log, "no token yet").await;
        *token.lock().unwrap() = Ok("hunter1");
    });
    let mut client = Client::of(registry.unwrap(), Duration::from_secs(100)).await;

    execute(&admin, "ALTER ROLE worker PASSWORD 'hunter2'").await;
    renew_until(&mut client, &log, async || log.count(WARNING) > 0).await;
    assert!(log.find(WARNING).unwrap().fields["error"].contains("password authentication failed"));

    let now = ask(&admin, "SELECT now()::text").await;
    let old = format!(
        "SELECT count(*)::text FROM pg_stat_activity WHERE usename = 'worker' AND backend_start < '{now}'"
    );
    *token.lock().unwrap() = Ok("hunter2");
    renew_until(&mut client, &log, async || ask(&admin, &old).await == "0").await;
    let mut events = log.events().into_iter().map(|event| format!("{event:?}"));
    assert!(!events.any(|event| reveals(&event, "hunter") && !event.contains("ROLE worker")));
}

#[tokio::test]
async fn a_read_only_connection_does_not_replace_a_working_connection() {
    let (database, proxy, admin) = proxied_pool_of(1);
    let mut client = Client::connect(&short_lived(&url(&proxy, database.name()))).await;
    let fence =
        format!("ALTER DATABASE {} SET default_transaction_read_only = on", database.name());
    execute(&admin, &fence).await;
    let (log, started) = (Log::default(), Instant::now());
    renew_until(&mut client, &log, async || log.count(WARNING) > 1).await;
    assert!(started.elapsed() >= Duration::from_secs(1), "a retry must wait");
    let warning = log.find(WARNING).unwrap();
    assert_documented(&warning);
    assert_eq!(warning.fields["address"], format!("127.0.0.1:{}", proxy.port()));
    assert!(warning.fields["error"].contains("read-only"));
}

#[tokio::test]
async fn an_old_connection_is_replaced_even_if_the_handshake_spans_several_renewals() {
    let (database, proxy, admin) = proxied_pool_of(1);
    let options = PgPoolOptions::new().max_lifetime(LIFETIME).after_connect(|connection, _| {
        Box::pin(async { sqlx::query("SELECT pg_sleep(0.3)").execute(connection).await.map(drop) })
    });
    let pool =
        options.connect_lazy(&format!("{}&application_name=slow", url(&proxy, database.name())));
    let mut client = Client::with_interval(&pool.unwrap(), Duration::from_millis(800)).await;
    let oldest = "SELECT min(backend_start)::text FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'slow'";
    let first = ask(&admin, oldest).await;
    renew_until(&mut client, &Log::default(), async || ask(&admin, oldest).await != first).await;
}
