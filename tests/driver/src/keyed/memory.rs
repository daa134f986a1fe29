//! When keys are unloaded. In these tests, a value weighs as much as it counts.

use std::time::Duration;

use futures_util::future::join_all;
use n_and_i_test_support::paused::pass;

use super::database::{add, alone, get};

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
async fn one_call_reorders_only_some_of_the_keys_that_were_read() {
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
async fn a_heavy_value_exceeds_the_capacity_by_a_tenth_while_keys_wait_to_be_reordered() {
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
    assert_eq!(light_keys + heavy, capacity + capacity / 10);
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
