//! A user's own test with `MemoryStorage` and its faults, as written against `bb351fdb`.

use std::time::Duration;

use n_and_i_tokio::state::{KeyedState, MemoryStorage, StateError, StorageFault};
use n_and_i_tokio::{Config, TestRegistry};
use tokio::time::sleep;

/// The code under test.
async fn increment(
    counters: &KeyedState<MemoryStorage<i64, u32>>,
    key: i64,
) -> Result<u32, StateError> {
    let add_one = |count: &mut u32| {
        *count += 1;
        Ok::<_, ()>(*count)
    };
    counters.update(&key, add_one).await.map(Result::unwrap)
}

#[tokio::test(start_paused = true)]
async fn faults_of_the_storage_reach_the_caller() {
    let config = Config::partitioned("counters", 3).unwrap();
    let peers = TestRegistry::new().discover(config).unwrap();
    let storage = MemoryStorage::new();
    let counters = KeyedState::new(peers.handle(), storage.clone());
    let served = counters.clone();
    tokio::spawn(peers.run_each(async move |partition| served.serve(&partition).await));
    sleep(Duration::from_secs(60)).await;

    storage.insert(1, 10);
    storage.inject_for(2, StorageFault::RejectSaves);
    assert_eq!(increment(&counters, 1).await.unwrap(), 11);
    assert!(matches!(increment(&counters, 2).await, Err(StateError::NotStored(_))));
    assert_eq!(storage.get(&2), None);

    storage.inject(StorageFault::LoseAnswers);
    assert!(matches!(increment(&counters, 1).await, Err(StateError::MaybeStored(_))));
    assert_eq!(storage.get(&1), Some(12));

    storage.heal();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(increment(&counters, 1).await.unwrap(), 13);
}
