//! A deployment makes all keys cold at once, while the clients do not slow down.
//!
//! A query takes 50 ms, so ten connections could serve 200 a second. The clients make 1,000 calls a
//! second on 10,000 keys. That no call fails is a matter of time, which `keyed::overload` of
//! `n-and-i-tokio` tests on a paused clock.

use std::convert::Infallible;
use std::time::Duration;

use n_and_i::{Config, KeyedState, MemoryRegistry, StateError};
use n_and_i_test_support::eventually_async;
use n_and_i_tokio::discover;
use sqlx::PgPool;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Counters, sum, through_proxy};
use crate::Database;

const INTERVAL: Duration = Duration::from_secs(2);
const KEYS: u32 = 10_000;
const CALLS: u32 = 6_000;
const PARTITIONS: u8 = 16;

async fn start_worker(registry: &MemoryRegistry, pool: &PgPool) -> KeyedState<Counters> {
    let config = Config::new("busy", INTERVAL).unwrap().with_partitions(PARTITIONS.into()).unwrap();
    let storage = Counters::connect(pool, "counters").await.unwrap();
    let peers = discover(registry.clone(), config).unwrap();
    let state = KeyedState::new(peers.handle(), storage);
    let served = state.clone();
    tokio::spawn(peers.run_each(move |partition| {
        let state = served.clone();
        async move { state.serve(&partition).await }
    }));
    state
}

/// Makes a call on the key's owner, and waits for one as the forwarding layer does. Returns how
/// much it has added.
async fn call(workers: [KeyedState<Counters>; 2], number: u32) -> Result<u32, StateError> {
    let key = i64::from(number * 7_919 % KEYS);
    let increment = |count: &mut i64| {
        *count += 1;
        Ok::<_, Infallible>(())
    };
    let mut backoff = Duration::from_millis(50);
    loop {
        for worker in &workers {
            let result = if number.is_multiple_of(20) {
                worker.update(&key, increment).await.map(|_| 1)
            } else {
                worker.read(&key, |_| 0).await
            };
            if !matches!(result, Err(StateError::NotOwner { .. })) {
                return result;
            }
        }
        // Thousands of calls may wait. Without a backoff, they would starve the workers' renewals.
        sleep(backoff).await;
        backoff = (2 * backoff).min(INTERVAL);
    }
}

/// Returns whether the error is a timeout, an overload or a loss of ownership, which a stall of the
/// machine can cause.
fn can_follow_a_stall(error: &StateError) -> bool {
    const CAUSES: [&str; 5] =
        ["timed out", "timeout", " within ", "has not answered", "the lease ended"];
    match error {
        StateError::Overloaded | StateError::NotServed { .. } => true,
        StateError::LoadFailed(cause)
        | StateError::NotStored(cause)
        | StateError::MaybeStored(cause) => {
            CAUSES.iter().any(|text| cause.to_string().contains(text))
        }
        _ => false,
    }
}

#[tokio::test]
#[ignore = "long run in real time"]
async fn a_rolling_update_with_uncached_keys_batches_statements_and_loses_no_write() {
    let database = Database::new();
    let (proxy, pool) = through_proxy(&database);
    proxy.delay_postgres_answers(Duration::from_millis(50));
    let registry = MemoryRegistry::new();
    let old = start_worker(&registry, &pool).await;
    let owns_all = || old.handle().status().partitions.len() == usize::from(PARTITIONS);
    eventually_async("it owns all partitions", || owns_all().then_some(())).await;
    let new = start_worker(&registry, &pool).await;

    let began = Instant::now();
    let mut calls = JoinSet::new();
    for number in 0..CALLS {
        sleep_until(began + Duration::from_millis(number.into())).await;
        if number == CALLS / 3 {
            old.handle().stop();
        }
        calls.spawn(call([old.clone(), new.clone()], number));
    }
    let results = calls.join_all().await;
    println!("{CALLS} calls took {:?} and {} requests", began.elapsed(), proxy.requests());

    for error in results.iter().filter_map(|result| result.as_ref().err()) {
        assert!(can_follow_a_stall(error), "{error}");
    }
    let acknowledged: u32 = results.iter().flatten().sum();
    assert!(acknowledged > 0, "every write has failed");
    let stored: u32 = sum(&database.pool(1)).await.parse().unwrap();
    assert!((acknowledged..=CALLS / 20).contains(&stored), "{stored} of {acknowledged}");
    assert!(proxy.requests() < CALLS / 3, "{} requests", proxy.requests());

    let recovery = async {
        while call([old.clone(), new.clone()], CALLS).await.is_err() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_mins(3), recovery).await.expect("the new worker stores a write");
}
