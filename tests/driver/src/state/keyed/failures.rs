//! A storage that fails: who is told what, and that no other key suffers.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use n_and_i_test_support::Log;
use n_and_i_test_support::paused::pass;
use n_and_i_tokio::state::StateError;
use tokio::time::Instant;

use super::database::{Fault, LATENCY, add, alone, get, start_adding};

#[tokio::test(start_paused = true)]
async fn a_failed_save_tells_each_caller_whether_its_change_may_be_stored() {
    let cases = [
        (Fault::Reject, false, 0),
        (Fault::Hang, true, 0),
        (Fault::Panic, true, 0),
        (Fault::PanicOnDrop, true, 0),
        (Fault::LoseAnswer, true, 1),
    ];
    for (fault, may_be_stored, stored) in cases {
        let (state, database) = alone().await;
        database.lock().save_faults.insert(1, fault);
        let saving = start_adding(&state, 1, 1).await;
        let queued = start_adding(&state, 1, 10).await;
        // Key 5 is in the same partition.
        assert_eq!(add(&state, 5, 1).await.unwrap(), 1);

        assert_eq!(saving.await.unwrap().unwrap_err().may_be_stored(), may_be_stored, "{fault:?}");
        assert!(matches!(queued.await.unwrap(), Err(StateError::NotStored(_))), "{fault:?}");
        database.lock().save_faults.clear();
        assert_eq!(add(&state, 1, 100).await.unwrap(), stored + 100, "{fault:?}");
        assert_eq!([database.loads(1), database.loads(5)], [2, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_update_returns_its_error_only_if_the_changes_that_it_saw_are_stored() {
    let (state, database) = alone().await;
    let refuse = || state.update(&1, |value| Err::<(), _>(*value));
    let _saving = start_adding(&state, 1, 1).await;
    assert_eq!(refuse().await.unwrap(), Err(1));
    assert_eq!(database.value(1), 1);

    database.lock().save_faults.insert(1, Fault::Hang);
    let _saving = start_adding(&state, 1, 1).await;
    assert!(matches!(refuse().await, Err(StateError::NotStored(_))));
}

#[tokio::test(start_paused = true)]
async fn a_save_that_lands_after_the_reload_causes_one_conflict() {
    let (state, database) = alone().await;
    let mut watch = state.watch(&1).await.unwrap();
    assert_eq!(watch.next().await.as_deref(), Some(&0));
    database.lock().rows.insert(1, (7, 1));

    assert!(matches!(add(&state, 1, 1).await, Err(StateError::Conflict)));
    // The watcher alone is reason enough to load again.
    assert_eq!(watch.next().await.as_deref(), Some(&7));
    assert_eq!(add(&state, 1, 1).await.unwrap(), 8);
    assert_eq!(watch.next().await.as_deref(), Some(&8));
}

#[tokio::test(start_paused = true)]
async fn a_failed_load_fails_only_the_callers_that_waited_for_it() {
    let cases = [
        (Fault::Reject, "rejected"),
        (Fault::Hang, "the storage timed out after 2s: see `KeyedState::with_storage_timeout`"),
        (Fault::Panic, "the storage panicked"),
    ];
    for (fault, cause) in cases {
        let (state, database) = alone().await;
        let state = state.with_storage_timeout(Duration::from_secs(2));
        database.lock().load_faults.insert(1, fault);
        let started_at = Instant::now();
        let neighbour = async {
            get(&state, 5).await.unwrap();
            assert!(started_at.elapsed().as_secs_f64() < 1.5 * LATENCY);
        };
        let (read, update, ()) = tokio::join!(get(&state, 1), add(&state, 1, 1), neighbour);
        for error in [read.unwrap_err(), update.unwrap_err()] {
            assert_eq!(error.to_string(), "the key could not be loaded");
            assert_eq!(error.source().unwrap().to_string(), cause);
            assert!(!error.may_be_stored());
        }
        pass(1.0).await;
        // A key whose call has hung is remembered, in case its next call hangs too.
        assert_eq!(state.keys_in_memory(), if matches!(fault, Fault::Hang) { 2 } else { 1 });

        database.lock().load_faults.clear();
        assert_eq!(add(&state, 1, 1).await.unwrap(), 1);
    }
}

#[test]
fn the_storages_error_is_the_source_and_not_a_part_of_the_message() {
    for variant in [StateError::LoadFailed, StateError::NotStored, StateError::MaybeStored] {
        let error = variant(Arc::new(io::Error::other("role billing_prod may not log in")));
        assert!(!format!("{error} {error:#}").contains("billing_prod"), "{error}");
        let cause = error.source().unwrap().downcast_ref::<io::Error>().unwrap();
        assert!(cause.to_string().contains("billing_prod"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_storage_that_fails_at_once_is_retried_with_backoff_and_logged_rarely() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let (state, database) = alone().await;
    let mut watch = state.watch(&1).await.unwrap();
    watch.next().await;
    database.lock().is_instant = true;
    database.lock().save_faults.insert(1, Fault::Reject);
    database.lock().load_faults.insert(1, Fault::Reject);

    let started_at = Instant::now();
    while started_at.elapsed() < Duration::from_secs(25) {
        add(&state, 1, 1).await.unwrap_err();
    }
    assert!((25..35).contains(&database.loads(1)), "{}", database.loads(1));
    assert_eq!([log.count("key not saved"), log.count("key not loaded")], [1, 3]);
    assert_eq!(log.count("work failed"), 0);

    database.lock().rows.insert(1, (7, 1));
    database.lock().load_faults.clear();
    assert_eq!(watch.next().await.as_deref(), Some(&7));
}

#[tokio::test(start_paused = true)]
async fn the_timeout_is_ten_seconds_by_default_and_if_it_is_set_to_zero() {
    for timeout in [None, Some(Duration::ZERO)] {
        let (mut state, database) = alone().await;
        if let Some(timeout) = timeout {
            state = state.with_storage_timeout(timeout);
        }
        database.lock().save_faults.extend([(1, Fault::Slow(9.8)), (2, Fault::Slow(10.0))]);
        assert_eq!(add(&state, 1, 1).await.unwrap(), 1);
        assert!(add(&state, 2, 1).await.unwrap_err().may_be_stored());
    }
}
