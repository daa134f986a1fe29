//! How the temporary workers that faults add leave again.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use n_and_i::Config;
use n_and_i_sim::{Fault, Faults, Scenario};

use crate::support::seeds;

const INTERVAL: Duration = Duration::from_secs(5);

/// Runs several storms with processes that take an interval to exit. Returns how many processes
/// ended before they had finished, and the trace.
fn rehearse(faults: Faults, seed: u64) -> (usize, String) {
    let config = Config::new("feed-reader", INTERVAL).unwrap();
    let finished = Rc::new(Cell::new(0));
    let scenario = Scenario::new(3, faults).with_intervals(200).with_weather(10, 14);
    let rehearsal = scenario.rehearse(&config, seed, |mut member| {
        let finished = Rc::clone(&finished);
        async move {
            while member.peers.next().await.is_some() {}
            member.time.sleep(INTERVAL).await;
            finished.set(finished.get() + 1);
        }
    });
    assert_eq!(rehearsal.violation, None, "seed {seed}: {}", rehearsal.trace);
    (rehearsal.trace.matches(" is gone").count() - finished.get(), rehearsal.trace)
}

#[test]
fn no_process_dies_if_workers_only_join() {
    for seed in seeds(10) {
        let (died, trace) = rehearse(Faults::none().with(Fault::Join, 0.5), seed);
        assert_eq!(died, 0, "seed {seed}: {trace}");
        assert!(trace.contains(" is gone"), "seed {seed}: visitors must leave: {trace}");
    }
}

#[test]
fn visitors_crash_visibly_after_a_storm_if_crashes_are_enabled_or_their_interval_differs() {
    // The crashes are so rare that none of them strikes a regular worker.
    let with_crashes = Faults::none().with(Fault::Join, 0.5).with(Fault::Crash, 1e-300);
    for faults in [with_crashes, Faults::none().with(Fault::OtherInterval, 0.5)] {
        for seed in seeds(10) {
            let (died, trace) = rehearse(faults.clone(), seed);
            assert!(died > 0, "seed {seed}: {trace}");
            assert_eq!(trace.matches(" crashes").count(), died, "seed {seed}: {trace}");
        }
    }
}
