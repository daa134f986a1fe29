//! Which refusals make a worker report its storage as broken.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use n_and_i::{Config, KeyedState, MemoryRegistry};
use n_and_i_postgres::PostgresStorage;
use n_and_i_test_support::eventually_async;
use n_and_i_tokio::discover;

use super::oversized_key;
use crate::{Database, execute};

/// How long calls must fail before a worker reports that, with a margin.
const REPORT_DELAY: Duration = Duration::from_secs(12);

/// Alters a new table, and keeps updating 14 keys with this prefix, which must all fail. Returns
/// whether the worker has reported failing work within `duration`.
async fn is_reported(alteration: &str, prefix: &str, duration: Duration) -> bool {
    let database = Database::new();
    let pool = database.pool(1);
    let storage = PostgresStorage::<String, i64>::connect(&pool, "t").await.unwrap();
    execute(&pool, alteration).await;
    let config = Config::new("ids", Duration::from_secs(5)).unwrap().with_partitions(1).unwrap();
    let peers = discover(MemoryRegistry::new(), config).unwrap();
    let state = KeyedState::new(peers.handle(), storage);
    let served = state.clone();
    tokio::spawn(peers.run_each(move |partition| {
        let state = served.clone();
        async move { state.serve(&partition).await }
    }));
    eventually_async("it owns", || (!state.handle().status().partitions.is_empty()).then_some(()))
        .await;

    let started = Instant::now();
    let keys: Vec<_> = (0..14).map(|number| format!("{prefix}{number}")).collect();
    while started.elapsed() < duration {
        let updates = keys.iter().map(|key| state.update(key, |_| Ok::<_, Infallible>(())));
        let results = join_all(updates).await;
        assert!(results.iter().all(Result::is_err), "{results:?}");
        if !state.handle().status().failing.is_empty() {
            return true;
        }
        tokio::task::yield_now().await;
    }
    false
}

#[tokio::test]
#[ignore = "long run in real time"]
async fn the_storage_is_reported_unhealthy_after_a_bad_migration_but_not_for_invalid_keys() {
    let oversized = oversized_key();
    let reported = tokio::join!(
        is_reported("", &oversized, REPORT_DELAY),
        is_reported("", "\0", REPORT_DELAY),
        is_reported("ALTER TABLE t ADD CHECK (key !~ 'bad')", "bad", REPORT_DELAY),
        is_reported("ALTER TABLE t ADD owner text NOT NULL", "good", 10 * REPORT_DELAY),
        is_reported(
            "ALTER TABLE t ADD n smallserial; SELECT setval('t_n_seq', 32767)",
            "good",
            10 * REPORT_DELAY
        ),
    );
    assert_eq!(reported, (false, false, false, true, true));
}
