//! `MemoryStorage`: what a user's test sees under each of its faults.

use std::convert::Infallible;

use n_and_i_test_support::paused::{partitions, pass};
use n_and_i_tokio::TestRegistry;
use n_and_i_tokio::state::{
    KeyedState, MemoryStorage, Save, SaveError, StateError, Storage, StorageFault,
};

use crate::fixtures::spawn::spawn_boxed;

type Counters = MemoryStorage<i32, u32>;
type State = KeyedState<Counters>;

fn start(registry: &TestRegistry, storage: Counters) -> State {
    let peers = registry.discover(partitions(2)).unwrap();
    let state = KeyedState::new(peers.handle(), storage);
    let own = state.clone();
    spawn_boxed(peers.run_each(async move |partition| own.serve(&partition).await));
    state
}

/// Returns the only worker of a group, which has stored 1 under the key 0.
async fn alone() -> (State, Counters) {
    let storage = Counters::new();
    let state = start(&TestRegistry::new(), storage.clone());
    pass(15.0).await;
    assert_eq!(increment(&state, 0).await.unwrap(), 1);
    (state, storage)
}

/// Returns the new value.
async fn increment(state: &State, key: i32) -> Result<u32, StateError> {
    let incremented = state.update(&key, |count| {
        *count += 1;
        Ok::<_, Infallible>(*count)
    });
    let Ok(count) = incremented.await?;
    Ok(count)
}

#[tokio::test]
async fn only_one_save_from_a_version_succeeds() {
    let storage = Counters::new();
    let (previous, version) = storage.load(&1).await.unwrap();
    assert_eq!((previous, storage.get(&1)), (0, None));

    let saved = storage.save(Save::new(&1, &5, &previous, &version)).await.unwrap();
    let late = storage.save(Save::new(&1, &6, &previous, &version)).await;
    assert!(matches!(late, Err(SaveError::Conflict)));
    assert_eq!(storage.load(&1).await.unwrap(), (5, saved));
}

#[tokio::test(start_paused = true)]
async fn a_successor_goes_on_from_the_stored_value() {
    let (registry, storage) = (TestRegistry::new(), Counters::new());
    storage.insert(0, 40);
    let first = start(&registry, storage.clone());
    pass(15.0).await;
    assert_eq!(increment(&first, 0).await.unwrap(), 41);

    let second = start(&registry, storage.clone());
    first.handle().shutdown();
    pass(30.0).await;
    assert_eq!(increment(&second, 0).await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn a_direct_insert_makes_the_next_save_conflict() {
    let (state, storage) = alone().await;
    storage.insert(0, 10);
    assert!(matches!(increment(&state, 0).await, Err(StateError::Conflict)));
    assert_eq!(increment(&state, 0).await.unwrap(), 11);
}

#[tokio::test(start_paused = true)]
async fn each_injected_fault_fails_the_expected_calls_until_it_is_healed() {
    // The fault, whether its error says "may be stored", the stored value, and whether loads work.
    for (fault, may_be_stored, stored, can_load) in [
        (StorageFault::Unavailable, true, 1, false),
        (StorageFault::Hang, true, 1, false),
        (StorageFault::RejectSaves, false, 1, true),
        (StorageFault::LoseAnswers, true, 2, true),
    ] {
        let (state, storage) = alone().await;
        storage.inject(fault);
        let error = increment(&state, 0).await.unwrap_err();
        assert_eq!(error.may_be_stored(), may_be_stored, "{fault:?}: {error}");
        assert_eq!(state.read(&1, |_| ()).await.is_ok(), can_load, "{fault:?}");

        storage.heal();
        pass(1.0).await;
        assert_eq!(storage.get(&0), Some(stored), "{fault:?}");
        assert_eq!(increment(&state, 0).await.unwrap(), stored + 1, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hang_injected_for_one_key_blocks_only_that_key_until_it_is_healed() {
    let (state, storage) = alone().await;
    storage.inject_for(0, StorageFault::Hang);
    let own = state.clone();
    let hanging = spawn_boxed(async move { increment(&own, 0).await });
    pass(1.0).await;
    assert_eq!(increment(&state, 2).await.unwrap(), 1);

    // The key's own fault takes precedence.
    storage.inject(StorageFault::RejectSaves);
    pass(1.0).await;
    assert!(!hanging.is_finished());

    storage.heal();
    assert_eq!(hanging.await.unwrap().unwrap(), 2);
}

#[tokio::test]
async fn a_storage_with_its_own_faults_shares_only_the_values() {
    let storage = Counters::new();
    let cut_off = storage.with_own_faults();
    cut_off.inject(StorageFault::Unavailable);
    storage.save(Save::new(&1, &5, &0, &0)).await.unwrap();
    assert!(cut_off.load(&1).await.is_err());

    cut_off.heal();
    storage.inject(StorageFault::Unavailable);
    assert_eq!(cut_off.load(&1).await.unwrap().0, 5);
}
