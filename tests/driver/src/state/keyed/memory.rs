//! When keys are unloaded. In these tests, a value weighs as much as it counts.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_tokio::state::{KeyedState, MemoryStorage, StorageFault};

use super::database::{Database, add, alone, get, start};
use crate::fixtures::spawn::spawn_boxed;

#[tokio::test(start_paused = true)]
async fn idle_keys_are_unloaded_but_used_and_watched_ones_stay() {
    let (state, database) = alone().await;
    let state = state.with_idle_timeout(Duration::from_secs(100));
    let watch = state.watch(&0).await.unwrap();
    join_all((1..2000).map(|key| get(&state, key))).await;
    pass(99.0).await;
    get(&state, 1).await.unwrap();
    assert_eq!(state.keys_in_memory(), 2000);

    pass(27.0).await;
    assert_eq!(state.keys_in_memory(), 2);
    drop(watch);
    pass(126.0).await;
    assert_eq!(state.keys_in_memory(), 0);
    assert_eq!([database.loads(0), database.loads(1)], [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn by_default_keys_with_a_total_weight_of_100_000_stay_for_five_minutes() {
    let (state, _) = alone().await;
    add(&state, 0, 99_999).await.unwrap();
    // These values weigh 0, which counts as 1. The second one unloads the heavy value.
    for key in [1, 2] {
        get(&state, key).await.unwrap();
        assert_eq!(state.keys_in_memory(), 2);
    }
    pass(299.0).await;
    assert_eq!(state.keys_in_memory(), 2);
    pass(61.0).await;
    assert_eq!(state.keys_in_memory(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_least_recently_used_keys_of_any_partition_make_room() {
    let (state, database) = alone().await;
    let state = state.with_capacity(30);
    for key in [0, 1, 2] {
        add(&state, key, 10).await.unwrap();
    }
    get(&state, 0).await.unwrap();
    assert_eq!(state.keys_in_memory(), 3);

    add(&state, 3, 20).await.unwrap();
    assert_eq!(state.keys_in_memory(), 2);
    assert_eq!(get(&state, 0).await.unwrap(), 10);
    assert_eq!(get(&state, 1).await.unwrap(), 10);
    assert_eq!([database.loads(0), database.loads(1)], [1, 2]);
}

#[tokio::test(start_paused = true)]
#[ignore = "many calls"]
async fn one_call_does_bounded_lru_work_and_the_periodic_sweep_finishes_the_eviction() {
    const KEYS: i32 = 4_000;
    let capacity = KEYS as usize;
    let (state, database) = alone().await;
    let state = state.with_capacity(capacity);
    join_all((0..KEYS).map(|key| add(&state, key, 1))).await;
    for key in (0..KEYS).rev() {
        get(&state, key).await.unwrap();
    }

    // Every key would have to move before the least recently used one is known.
    add(&state, KEYS, 1).await.unwrap();
    assert_eq!(state.keys_in_memory(), capacity + 1);

    // The periodic search finishes the work without a further call.
    pass(60.0).await;
    assert_eq!(state.keys_in_memory(), capacity);
    get(&state, KEYS - 1).await.unwrap();
    assert_eq!(database.loads(KEYS - 1), 2);
}

#[tokio::test(start_paused = true)]
async fn a_heavy_value_evicts_enough_keys_at_once_even_if_all_were_just_read() {
    const KEYS: i32 = 4_000;
    let capacity = KEYS as usize;
    let (state, _database) = alone().await;
    let state = state.with_capacity(capacity);
    join_all((0..KEYS).map(|key| add(&state, key, 1))).await;
    for key in 0..KEYS {
        get(&state, key).await.unwrap();
    }

    let heavy = capacity / 2;
    add(&state, KEYS, heavy).await.unwrap();
    let light_keys = state.keys_in_memory() - 1;
    assert_eq!(light_keys + heavy, capacity);
}

#[tokio::test(start_paused = true)]
#[ignore = "many calls"]
async fn a_stream_of_heavy_values_unloads_no_key_that_keeps_being_read() {
    const HOT_KEYS: i32 = 4_000;
    const CAPACITY: usize = 16_000;
    const HEAVY: usize = 2_000;
    let (state, database) = alone().await;
    let state = state.with_capacity(CAPACITY);
    join_all((0..HOT_KEYS).map(|key| add(&state, key, 1))).await;

    let mut new_keys = HOT_KEYS..;
    for _ in 0..3 {
        for key in 0..HOT_KEYS {
            get(&state, key).await.unwrap();
        }
        for key in new_keys.by_ref().take(5) {
            add(&state, key, HEAVY).await.unwrap();
        }
        pass(1.0).await;
    }
    let reloaded = (0..HOT_KEYS).filter(|&key| database.loads(key) > 1).count();
    assert_eq!(reloaded, 0);
    let heavy_keys = state.keys_in_memory() - HOT_KEYS as usize;
    assert!(HOT_KEYS as usize + heavy_keys * HEAVY <= CAPACITY + CAPACITY / 10, "{heavy_keys}");
}

#[tokio::test(start_paused = true)]
async fn keys_that_were_unloaded_or_whose_lease_has_ended_leave_no_trace() {
    let link = Server::new().link();
    let state = start(&link, &Database::default(), 1).with_capacity(30);
    pass(15.0).await;
    join_all((0..3).map(|key| add(&state, key, 10))).await;
    state.unload(&0);
    add(&state, 3, 10).await.unwrap();
    assert_eq!(state.keys_in_memory(), 3);

    link.cut_for(20.0).await;
    pass(5.0).await;
    let _watch = state.watch(&1).await.unwrap();
    join_all([2, 3].map(|key| get(&state, key))).await;
    assert_eq!(state.keys_in_memory(), 3);
    pass(400.0).await;
    assert_eq!(state.keys_in_memory(), 1, "the watched key must stay");
}

#[tokio::test(start_paused = true)]
async fn keys_in_use_may_exceed_the_capacity() {
    let (state, database) = alone().await;
    let state = state.with_capacity(0);
    let watch = state.watch(&0).await.unwrap();
    for expected in 1..=3 {
        assert_eq!(add(&state, 0, 1).await.unwrap(), expected);
        assert_eq!(add(&state, 1, 1).await.unwrap(), expected);
    }
    assert_eq!([database.loads(0), database.loads(1)], [1, 3]);
    drop(watch);
    assert_eq!(state.keys_in_memory(), 0);
}

/// A value whose destructor uses the state, as that of a value which holds a `Watch` does.
#[derive(Clone, Default)]
struct CallsBack(Option<KeyedState<MemoryStorage<i32, Self>>>);

impl Drop for CallsBack {
    fn drop(&mut self) {
        if let Some(state) = &self.0 {
            state.keys_in_memory();
        }
    }
}

/// A value that is dropped under the state's lock makes this test hang.
#[tokio::test(start_paused = true)]
async fn the_destructor_of_a_value_may_call_back_into_the_state() {
    let peers = join(Server::new().link(), partitions(1));
    let state = KeyedState::new(peers.handle(), MemoryStorage::new()).with_capacity(1);
    let own = state.clone();
    let work = spawn_boxed(peers.run_each(async move |partition| own.serve(&partition).await));
    pass(15.0).await;
    let set = |value: &mut CallsBack| {
        value.0 = Some(state.clone());
        Ok::<_, ()>(())
    };
    // Values are replaced by a later update, by a save, and by another key.
    for key in [0, 1] {
        assert!(
            join_all([(); 3].map(|()| state.update(&key, set))).await.iter().all(Result::is_ok)
        );
    }
    // The save of this value is skipped, and that of the next one fails.
    assert!(state.update(&1, set).now_or_never().is_none());
    pass(1.0).await;
    state.storage().inject(StorageFault::RejectSaves);
    state.update(&1, set).await.unwrap_err();
    state.read(&1, |_| ()).await.unwrap();
    state.handle().stop();
    work.await.unwrap().unwrap();
}
