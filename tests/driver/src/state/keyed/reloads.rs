//! Values in memory are loaded again in the background, in case another program has changed them.

use std::assert_matches;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt};
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::BoxError;
use n_and_i_tokio::state::{KeyedState, Save, SaveError, StateError, Storage, Watch};
use tokio::time::{Instant, timeout};

use super::database::{Database, Fault, LATENCY, State, add, alone, get, start};
use crate::fixtures::events::logged;
use crate::fixtures::spawn::spawn_boxed;

/// Changes a row as another program would.
fn correct(database: &Database, key: i32, value: usize) {
    let mut contents = database.lock();
    let row = contents.rows.entry(key).or_default();
    *row = (value, row.1 + 1);
}

/// Takes 1 from the key's value, unless that is 0.
async fn pay(state: &State, key: i32) -> Result<Result<(), ()>, StateError> {
    state
        .update(&key, |value| {
            *value = value.checked_sub(1).ok_or(())?;
            Ok(())
        })
        .await
}

/// Keeps a key in memory. The watcher has already yielded its first value.
async fn keep(state: &State, key: i32) -> Watch<Database> {
    let mut watch = state.watch(&key).await.unwrap();
    watch.next().await.unwrap();
    watch
}

/// Returns once another load of the key has begun.
async fn until_reload(database: &Database, key: i32) {
    let loads = database.loads(key);
    let began = Instant::now();
    while database.loads(key) == loads {
        assert!(began.elapsed() < Duration::from_mins(7), "the key must be reloaded");
        pass(LATENCY / 2.0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn payments_succeed_six_minutes_after_an_empty_account_was_credited() {
    let (state, database) = alone().await;
    assert_matches!(pay(&state, 1).await, Ok(Err(())));
    correct(&database, 1, 100);
    for minute in 1..=20 {
        pass(60.0).await;
        let paid = pay(&state, 1).await.expect("no payment may meet a conflict");
        assert_eq!(paid.is_ok(), minute >= 6, "minute {minute}");
    }
    assert_eq!(database.value(1), 85);
    assert_eq!(database.loads(1), 2, "a key that keeps being saved needs no reload");
}

#[tokio::test(start_paused = true)]
async fn a_watcher_sees_a_correction_after_five_minutes_or_a_longer_idle_timeout() {
    for (idle_timeout, age) in [(1, 300), (300, 300), (3_600, 3_600)] {
        let (state, database) = alone().await;
        let state = state.with_idle_timeout(Duration::from_secs(idle_timeout));
        let mut watch = keep(&state, 1).await;
        correct(&database, 1, 7);
        let began = Instant::now();
        let corrected = timeout(Duration::from_secs(age + 61), watch.next()).await.unwrap();
        assert_eq!(corrected.as_deref(), Some(&7));
        assert!(began.elapsed().as_secs() >= age, "{:?}", began.elapsed());
        assert_eq!(get(&state, 1).await.unwrap(), 7);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_value_is_reloaded_every_six_minutes_and_wakes_no_watcher() {
    let (state, database) = alone().await;
    let mut watch = keep(&state, 1).await;
    assert_matches!(timeout(Duration::from_mins(61), watch.next()).await, Err(_));
    assert!((11..=13).contains(&database.loads(1)), "{} loads", database.loads(1));
}

#[tokio::test(start_paused = true)]
async fn a_reload_does_not_keep_an_idle_key_in_memory() {
    let (state, database) = alone().await;
    get(&state, 1).await.unwrap();
    correct(&database, 1, 7);
    pass(200.0).await;
    get(&state, 1).await.unwrap();
    pass(200.0).await;
    assert_eq!((database.loads(1), state.keys_in_memory()), (2, 1));
    pass(160.0).await;
    assert_eq!((database.loads(1), state.keys_in_memory()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn keys_that_are_used_only_once_are_never_reloaded() {
    let (state, database) = alone().await;
    // The slow reloads of this key shift the rounds of reloads against the sweeps for idle keys.
    let _watch = keep(&state, 0).await;
    database.lock().load_faults.insert(0, Fault::Slow(9.0));
    for key in 1..=300 {
        get(&state, key).await.unwrap();
        pass(5.0).await;
    }
    assert!(database.loads(0) > 1);
    assert_eq!((1..=300).filter(|&key| database.loads(key) > 1).count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_reload_that_a_save_overtakes_is_discarded() {
    let (state, database) = alone().await;
    let _watch = keep(&state, 1).await;
    correct(&database, 1, 7);
    database.lock().load_faults.insert(1, Fault::SlowAnswer(5.0));
    until_reload(&database, 1).await;
    database.lock().load_faults.clear();
    pass(1.0).await;

    assert_matches!(add(&state, 1, 1).await, Err(StateError::Conflict));
    assert_eq!(add(&state, 1, 1).await.unwrap(), 8);
    pass(10.0).await;
    assert_eq!(get(&state, 1).await.unwrap(), 8);
}

/// The update is based on the old value. With the reloaded version, it would pass the check.
#[tokio::test(start_paused = true)]
async fn a_reload_does_not_let_a_queued_update_overwrite_the_correction() {
    let (state, database) = alone().await;
    let state = state.with_call_limit(1);
    let _watch = keep(&state, 1).await;
    correct(&database, 1, 7);
    // A slow save of another key makes the update wait in the queue until the reload has ended.
    database.lock().save_faults.insert(2, Fault::Slow(5.0));
    database.lock().load_faults.insert(1, Fault::Slow(2.0));
    pass(200.0).await;
    let _other_watch = keep(&state, 2).await;
    until_reload(&database, 1).await;
    let update = async {
        pass(LATENCY).await;
        add(&state, 1, 1).await
    };
    let (_, updated) = tokio::join!(add(&state, 2, 1), update);
    assert_matches!(updated, Err(StateError::Conflict));
    assert_eq!(database.value(1), 7);
}

#[tokio::test(start_paused = true)]
async fn the_partitions_reload_one_key_at_a_time() {
    let database = Database::default();
    let state = start(&Server::new().link(), &database, 20);
    pass(15.0).await;
    let _watches = join_all((0..40).map(|key| keep(&state, key))).await;
    pass(300.0).await;
    let mut loads = 40;
    for _ in 0..1_400 {
        pass(LATENCY / 2.0).await;
        let now = database.lock().loads.len();
        assert!(now - loads <= 1, "{} reloads have begun at once", now - loads);
        loads = now;
    }
    assert_eq!(loads, 80);
}

#[tokio::test(start_paused = true)]
async fn when_reloads_fall_behind_no_key_is_passed_over() {
    const KEYS: i32 = 1_000;
    let database = Database::default();
    let state = start(&Server::new().link(), &database, 251);
    pass(15.0).await;
    let _watches = join_all((0..KEYS).map(|key| keep(&state, key))).await;
    database.lock().load_faults.extend((0..KEYS).map(|key| (key, Fault::Slow(1.0 - LATENCY))));
    // The first reloads are due after five minutes, and a pass takes 17.
    pass(5.0 * 60.0).await;
    for period in 0..5 {
        database.lock().loads.clear();
        pass(19.0 * 60.0).await;
        let passed_over = (0..KEYS).filter(|&key| database.loads(key) == 0).count();
        assert_eq!(passed_over, 0, "in period {period}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reload_that_fails_or_hangs_is_logged() {
    for (fault, cause) in [(Fault::Reject, "rejected"), (Fault::Hang, "timed out")] {
        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());
        let (state, database) = alone().await;
        let _watch = keep(&state, 1).await;
        database.lock().load_faults.insert(1, fault);
        pass(400.0).await;
        let events = logged(&log, "key not loaded");
        assert_matches!(&events[..], [event] if event.contains(cause));
        assert!(events[0].starts_with("WARN") && events[0].contains("partition=1"), "{events:?}");
        state.handle().stop();
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_two_seconds_logs_once_and_postpones_the_other_reloads_by_only_a_minute() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let (state, database) = alone().await;
    let _watches = join_all((0..16).map(|key| keep(&state, key))).await;
    for key in 0..16 {
        correct(&database, key, 7);
        database.lock().load_faults.insert(key, Fault::Reject);
    }
    while database.lock().loads.len() == 16 {
        pass(LATENCY).await;
    }
    pass(2.0).await;
    database.lock().load_faults.clear();
    pass(62.0).await;

    let values = join_all((0..16).map(|key| get(&state, key))).await;
    let outdated = values.iter().filter(|value| matches!(value, Ok(0))).count();
    assert_eq!(outdated, 4, "only one reload of each partition may have failed");
    assert_eq!(log.count("key not loaded"), 1);
}

#[tokio::test(start_paused = true)]
async fn while_reloads_fail_or_hang_refusals_and_reads_are_answered_at_once_and_load_nothing() {
    for fault in [Fault::Hang, Fault::Reject] {
        let (state, database) = alone().await;
        get(&state, 1).await.unwrap();
        database.lock().load_faults.insert(1, fault);
        for _ in 0..900 {
            assert_matches!(pay(&state, 1).now_or_never(), Some(Ok(Err(()))));
            assert_matches!(get(&state, 1).now_or_never(), Some(Ok(0)));
            pass(1.0).await;
        }
        assert_eq!(database.loads(1), 3, "{fault:?}");

        correct(&database, 1, 7);
        database.lock().load_faults.clear();
        let _watch = keep(&state, 1).await;
        pass(360.0).await;
        assert_eq!(get(&state, 1).await.unwrap(), 7, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_reload_always_fails_does_not_keep_the_others_outdated() {
    let database = Database::default();
    let state = start(&Server::new().link(), &database, 1);
    pass(15.0).await;
    let _watches = [keep(&state, 1).await, keep(&state, 2).await];
    database.lock().load_faults.insert(1, Fault::Reject);
    correct(&database, 2, 7);
    pass(420.0).await;
    assert_eq!(get(&state, 2).await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_hanging_reload_does_not_delay_a_stop() {
    let (state, database) = alone().await;
    let _watch = keep(&state, 1).await;
    database.lock().load_faults.insert(1, Fault::Hang);
    until_reload(&database, 1).await;
    state.handle().stop();
    pass(1.0).await;
    assert_eq!(state.keys_in_memory(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_reloaded_value_counts_against_the_capacity_with_its_new_weight() {
    let (state, database) = alone().await;
    let state = state.with_capacity(30);
    let mut watch = keep(&state, 1).await;
    correct(&database, 1, 25);
    pass(200.0).await;
    add(&state, 2, 10).await.unwrap();
    timeout(Duration::from_mins(3), watch.next()).await.unwrap();
    assert_eq!(state.keys_in_memory(), 1);
}

/// A storage whose load of the key 1 first reads the key 0 through the same `KeyedState`.
struct Nested(Database, Arc<OnceLock<KeyedState<Self>>>);

impl Storage for Nested {
    type Key = i32;
    type Value = usize;
    type Version = u64;

    async fn load(&self, key: &i32) -> Result<(usize, u64), BoxError> {
        if *key == 1 {
            self.1.get().unwrap().read(&0, |_| ()).await?;
        }
        self.0.load(key).await
    }

    async fn save(&self, _: Save<'_, Self>) -> Result<u64, SaveError> {
        unreachable!("the test makes no update")
    }
}

#[tokio::test(start_paused = true)]
async fn a_reload_that_waits_for_another_key_gives_up_its_place_under_the_call_limit() {
    let (database, own) = (Database::default(), Arc::new(OnceLock::new()));
    let peers = join(Server::new().link(), partitions(1));
    let storage = Nested(database.clone(), Arc::clone(&own));
    let state = KeyedState::new(peers.handle(), storage).with_call_limit(1).with_capacity(0);
    let served = own.get_or_init(|| state.clone()).clone();
    spawn_boxed(peers.run_each(async move |partition| served.serve(&partition).await));
    pass(15.0).await;
    let _watch = state.watch(&1).await.unwrap();
    correct(&database, 1, 7);
    pass(361.0).await;
    assert_eq!(state.read(&1, |value| *value).await.unwrap(), 7);
}
