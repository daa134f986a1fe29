//! The counter of failed loads and saves.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use n_and_i::{BoxError, KeyedState, Save, SaveError, Storage};
use n_and_i_test_support::Server;
use n_and_i_test_support::manual::{Driver, Time, partitioned};

use crate::LEASED;
use crate::numbers::Numbers;

/// Loads only key 0, and only once. Saves nothing.
#[derive(Clone, Default)]
struct Broken {
    loads: Arc<AtomicU32>,
}

impl Storage for Broken {
    type Key = u8;
    type Value = ();
    type Version = ();

    async fn load(&self, key: &u8) -> Result<((), ()), BoxError> {
        let is_first = self.loads.fetch_add(1, Ordering::Relaxed) == 0;
        if *key == 0 && is_first { Ok(((), ())) } else { Err("corrupt".into()) }
    }

    async fn save(&self, _: Save<'_, Self>) -> Result<(), SaveError> {
        Err(SaveError::Conflict)
    }
}

/// Returns the state of a worker that owns all partitions, and that worker's driver.
fn serve(numbers: &Numbers, storage: Broken) -> (KeyedState<Broken>, Driver) {
    let time = Time::default();
    let registry = Server::on(time.clone()).registry();
    let (peers, driver) =
        numbers.during(|| n_and_i::discover(registry, time.clone(), partitioned()));
    let state = numbers.during(|| KeyedState::new(peers.handle(), storage));
    let own = state.clone();
    let work = peers.run_each(async move |partition| own.serve(&partition).await);
    let mut worker = Driver::of(&time, async move {
        futures_util::future::join(driver, work).await.1.unwrap();
    });
    numbers.during(|| worker.run(LEASED));
    (state, worker)
}

#[test]
fn failed_loads_and_saves_are_counted_but_not_as_failed_work() {
    let numbers = Numbers::new();
    let (state, mut worker) = serve(&numbers, Broken::default());
    for key in 0..3 {
        let mut update = pin!(state.update(&key, |()| Ok::<_, ()>(())));
        while update.as_mut().now_or_never().is_none() {
            numbers.during(|| worker.poll());
        }
    }

    let counts = |name| numbers.all_counts(name).into_values().collect::<Vec<_>>();
    assert_eq!(counts("n_and_i_storage_failures_total"), [2, 1]);
    assert_eq!(counts("n_and_i_work_failed_total"), [0]);
}

#[test]
fn a_failed_reload_is_not_counted_because_no_caller_is_affected() {
    let (numbers, storage) = (Numbers::new(), Broken::default());
    let (state, mut worker) = serve(&numbers, storage.clone());
    let mut watch = pin!(state.watch(&0));
    assert!(watch.as_mut().now_or_never().is_none());
    numbers.during(|| worker.poll());
    let _keeps_key_in_memory = watch.now_or_never().unwrap().unwrap();

    numbers.during(|| worker.run(Duration::from_mins(7)));
    assert_eq!(storage.loads.load(Ordering::Relaxed), 2);
    assert_eq!(numbers.counts("n_and_i_storage_failures_total"), "");
}
