//! The layer in front of a `KeyedState`, on real connections.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use futures_util::future::{try_join, try_join_all};
use http::{Request, StatusCode};
use n_and_i::{BoxError, Config, KeyedState, Save, SaveError, Storage};
use n_and_i_test_support::eventually_async;
use n_and_i_tokio::TestRegistry;
use n_and_i_tower::{Body, ForwardLayer};
use tokio::time::sleep;

use crate::clock::PacedClock;
use crate::group::{status_and_text, until_owner_of_first_partition};
use crate::servers::{client, listen};

const PARTITIONS: u8 = 4;

/// Counters that are their own versions.
#[derive(Clone, Default)]
struct Counters(Arc<Mutex<HashMap<u8, u64>>>);

impl Storage for Counters {
    type Key = u8;
    type Value = u64;
    type Version = u64;

    async fn load(&self, key: &u8) -> Result<(u64, u64), BoxError> {
        sleep(Duration::from_millis(5)).await;
        let count = *self.0.lock().unwrap().entry(*key).or_default();
        Ok((count, count))
    }

    async fn save(&self, save: Save<'_, Self>) -> Result<u64, SaveError> {
        sleep(Duration::from_millis(5)).await;
        let replaced = self.0.lock().unwrap().insert(*save.key, *save.value);
        assert_eq!(replaced, Some(*save.from));
        Ok(*save.value)
    }
}

/// The states of one worker. The layer knows only the first.
type States = Vec<KeyedState<Counters>>;

/// Increments two keys of one partition in each state. It pauses before each call, so that a
/// revocation nearly always finds a request that has been admitted, but has no call running.
async fn increment_both(
    State(states): State<States>,
    Path(key): Path<u8>,
) -> Result<(), (StatusCode, String)> {
    for state in &states {
        for key in [key, key + PARTITIONS] {
            sleep(Duration::from_millis(30)).await;
            let incremented = state.update(&key, |count| {
                *count += 1;
                Ok::<_, Infallible>(())
            });
            incremented.await.map_err(|error| (StatusCode::CONFLICT, error.to_string()))?;
        }
    }
    Ok(())
}

/// Starts a replica with a state for each storage. Returns its first state and its address.
async fn start(registry: &TestRegistry, storages: &[Counters]) -> (KeyedState<Counters>, String) {
    let (listener, address) = listen().await;
    let config = Config::new("test", Duration::from_secs(1)).unwrap();
    let config = config.with_partitions(PARTITIONS.into()).unwrap();
    let peers = registry.discover(config.with_address(&address).unwrap()).unwrap();
    let states: States =
        storages.iter().map(|storage| KeyedState::new(peers.handle(), storage.clone())).collect();
    let own = states.clone();
    tokio::spawn(peers.run_each(async move |partition| {
        let mut serving = Vec::new();
        for state in &own {
            serving.push(state.serve(&partition));
        }
        try_join_all(serving).await.map(drop)
    }));

    let state = states[0].clone();
    let layer = ForwardLayer::for_state(state.clone(), |head| head.uri.path()[1..].parse().ok());
    let router = Router::new().route("/{key}", post(increment_both)).with_state(states);
    tokio::spawn(axum::serve(listener, router.layer(layer)).into_future());
    (state, address)
}

async fn until_it_serves_partitions(state: &KeyedState<Counters>, partitions: usize) {
    let serves = || (state.keys_in_memory() == 2 * partitions).then_some(());
    eventually_async("it has loaded the keys of its partitions", serves).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "long run in real time"]
async fn no_request_fails_under_load_while_replicas_join_drain_and_stop() {
    make_planned_changes_under_load(&[Counters::default()]).await;
}

#[tokio::test(start_paused = true)]
async fn no_request_that_updates_two_states_fails_while_replicas_join_drain_and_stop() {
    make_planned_changes_under_load(&[Counters::default(), Counters::default()]).await;
}

/// Lets a replica join, drains and resumes the other, and stops the new one. Asserts that every
/// request succeeds, and that each storage has exactly the acknowledged updates.
async fn make_planned_changes_under_load(storages: &[Counters]) {
    let registry = TestRegistry::new();
    let (first, address) = start(&registry, storages).await;
    until_owner_of_first_partition(first.handle()).await;
    let _clock = PacedClock::start();
    let is_over = Arc::new(AtomicBool::new(false));
    let mut clients = Vec::new();
    for key in (0..PARTITIONS).cycle().take(12) {
        let (uri, is_over) = (format!("http://{address}/{key}"), Arc::clone(&is_over));
        clients.push(tokio::spawn(async move {
            let client = client();
            let mut acknowledged = 0;
            while !is_over.load(Ordering::Relaxed) {
                let request = Request::post(&uri).body(Body::default()).unwrap();
                let answer = status_and_text(client.request(request).await.unwrap()).await;
                assert_eq!(answer, (StatusCode::OK, String::new()));
                acknowledged += 1;
            }
            acknowledged
        }));
    }

    let changes = async {
        until_it_serves_partitions(&first, 4).await;
        let (second, _) = start(&registry, storages).await;
        until_it_serves_partitions(&second, 2).await;
        first.handle().drain().unwrap();
        until_it_serves_partitions(&second, 4).await;
        first.handle().resume();
        until_it_serves_partitions(&first, 2).await;
        second.handle().shutdown();
        until_it_serves_partitions(&first, 4).await;
        is_over.store(true, Ordering::Relaxed);
        Ok(())
    };
    // A client that fails ends the test at once: the changes would wait for its keys in vain.
    let ((), counts) = try_join(changes, try_join_all(clients)).await.unwrap();
    let acknowledged: u64 = counts.into_iter().sum();
    for counters in storages {
        assert_eq!(counters.0.lock().unwrap().values().sum::<u64>(), 2 * acknowledged);
    }
}
