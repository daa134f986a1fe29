//! The call limit must refuse nothing that a healthy storage can serve.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_tokio::BoxError;
use n_and_i_tokio::state::{KeyedState, Save, SaveError, Storage};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::fixtures::spawn::spawn_boxed;

const UNLIMITED: usize = Semaphore::MAX_PERMITS;
/// Loading this key or a higher one also reads a parent key from the state.
const CHILD: i32 = 100_000;
/// From this key on, the parent is read in another task.
const SPAWNING_CHILD: i32 = 2 * CHILD;

/// A storage without faults.
struct Healthy {
    pool: Semaphore,
    latency: f64,
    state: Arc<OnceLock<KeyedState<Self>>>,
}

impl Healthy {
    async fn serve(connections: usize, latency: f64) -> KeyedState<Self> {
        let peers = join(Server::new().link(), partitions(4));
        let storage = Self { pool: Semaphore::new(connections), latency, state: Arc::default() };
        let state = KeyedState::new(peers.handle(), storage);
        let own = state.storage().state.get_or_init(|| state.clone()).clone();
        spawn_boxed(peers.run_each(async move |partition| own.serve(&partition).await));
        pass(15.0).await;
        state
    }

    async fn query(&self) {
        let _connection = self.pool.acquire().await;
        pass(self.latency).await;
    }
}

impl Storage for Healthy {
    type Key = i32;
    type Value = ();
    type Version = ();

    async fn load(&self, key: &i32) -> Result<((), ()), BoxError> {
        self.query().await;
        let state = self.state.get().unwrap().clone();
        let parent = key % CHILD;
        let read_parent = async move { state.read(&parent, |()| ()).await };
        if *key >= SPAWNING_CHILD {
            spawn_boxed(read_parent).await??;
        } else if *key >= CHILD {
            read_parent.await?;
            self.query().await;
        }
        Ok(((), ()))
    }

    async fn save(&self, _: Save<'_, Self>) -> Result<(), SaveError> {
        self.query().await;
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Call {
    Read,
    Update,
}

/// Starts a call on each key, `pause` seconds apart, and expects all to succeed.
async fn call_each(state: &KeyedState<Healthy>, call: Call, keys: Range<i32>, pause: f64) {
    let mut calls = Vec::new();
    for key in keys {
        let state = state.clone();
        calls.push(spawn_boxed(async move {
            match call {
                Call::Read => state.read(&key, |()| ()).await,
                Call::Update => state.update(&key, |()| Ok::<_, ()>(())).await.map(drop),
            }
        }));
        if pause > 0.0 {
            pass(pause).await;
        }
    }
    for call in calls {
        call.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn constant_saves_of_busy_keys_do_not_starve_reads_of_uncached_keys() {
    let state = &Healthy::serve(10, 0.05).await;
    // Each of 150 keys always has a save pending.
    let updates = join_all((0..150).map(|key| async move {
        loop {
            call_each(state, Call::Update, key..key + 1, 0.0).await;
        }
    }));
    tokio::select! {
        _ = updates => unreachable!(),
        () = call_each(state, Call::Read, 1_000..2_200, 0.016) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_load_may_read_another_key() {
    call_each(&Healthy::serve(10, 0.05).await, Call::Read, CHILD..CHILD + 100, 0.0).await;
    call_each(&Healthy::serve(UNLIMITED, 0.2).await, Call::Read, CHILD..CHILD + 600, 0.003).await;
}

#[tokio::test(start_paused = true)]
async fn a_load_that_reads_another_key_releases_and_reacquires_its_call_slot() {
    let state = Healthy::serve(10, 0.05).await.with_call_limit(1);
    let started_at = Instant::now();
    call_each(&state, Call::Read, CHILD..CHILD + 20, 0.0).await;
    assert!(started_at.elapsed().as_secs() >= 3, "60 queries run one at a time");
}

#[tokio::test(start_paused = true)]
async fn a_load_may_read_another_key_through_a_task() {
    let keys = SPAWNING_CHILD..SPAWNING_CHILD + 100;
    call_each(&Healthy::serve(10, 0.05).await, Call::Read, keys, 0.0).await;
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_slow_loads_is_served() {
    call_each(&Healthy::serve(UNLIMITED, 3.0).await, Call::Read, 0..200, 0.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "many calls"]
async fn a_large_burst_of_quick_loads_is_served() {
    call_each(&Healthy::serve(UNLIMITED, 0.002).await, Call::Read, 0..25_000, 0.0).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "many calls"]
async fn a_burst_of_updates_finishes_quickly_and_faster_with_a_high_call_limit() {
    for (limit, seconds) in [(0, 2.0), (5_000, 0.5)] {
        let state = Healthy::serve(UNLIMITED, 0.2).await.with_call_limit(limit);
        let started_at = Instant::now();
        call_each(&state, Call::Update, 0..5_000, 0.0).await;
        assert!(started_at.elapsed().as_secs_f64() < seconds, "{:?}", started_at.elapsed());
    }
}
