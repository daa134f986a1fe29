//! The counter of failed loads and saves.

use std::pin::pin;

use futures_util::FutureExt;
use n_and_i::{BoxError, KeyedState, Save, SaveError, Storage};
use n_and_i_test_support::Server;
use n_and_i_test_support::manual::{Driver, Time, partitioned};

use crate::LEASED;
use crate::numbers::Numbers;

/// Loads only key 0, and saves nothing.
struct Broken;

impl Storage for Broken {
    type Key = u8;
    type Value = ();
    type Version = ();

    async fn load(&self, key: &u8) -> Result<((), ()), BoxError> {
        if *key == 0 { Ok(((), ())) } else { Err("corrupt".into()) }
    }

    async fn save(&self, _: Save<'_, Self>) -> Result<(), SaveError> {
        Err(SaveError::Conflict)
    }
}

#[test]
fn failed_loads_and_saves_are_counted_but_not_as_failed_work() {
    let (numbers, time) = (Numbers::new(), Time::default());
    let registry = Server::on(time.clone()).registry();
    let (peers, driver) =
        numbers.during(|| n_and_i::discover(registry, time.clone(), partitioned()));
    let state = numbers.during(|| KeyedState::new(peers.handle(), Broken));
    let own = state.clone();
    let work = peers.run_each(async move |partition| own.serve(&partition).await);
    let mut worker = Driver::of(&time, async move {
        futures_util::future::join(driver, work).await.1.unwrap();
    });
    numbers.during(|| worker.run(LEASED));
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
