//! However a worker ends, it is taken out of the gauges.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use n_and_i::{Config, discover};
use n_and_i_test_support::manual::{
    Driver, INTERVAL, change, config, partitioned, stop_with_hand_off,
};
use n_and_i_test_support::{Fault, Sharing};

use crate::{
    CHANGES, LEASED, OWNED, OWNING, REGISTRATIONS, STOPS, WORKERS, assert_gone, assert_is,
    recorded, start,
};

#[test]
fn dropping_the_driver_at_any_point_resets_the_gauges() {
    /// Up to the first lease, through a change of membership, an expiry and into the next lease.
    fn drop_at<S: Sharing>(step: u32, config: Config<S>) {
        let (numbers, time, registry, mut driver, _peers) = recorded(config.clone());
        let (_other_peers, other) =
            discover(S::registry(registry.server().link()), time.clone(), config);
        let mut other = Driver::of(&time, other);
        let delays = || (0..4).map(|_| Fault::Delay(INTERVAL / 16));
        registry.plan(delays().chain([Fault::Hang, Fault::LoseAnswer]).chain(delays()));
        for eighth in 0..step {
            driver.run(INTERVAL / 8);
            if eighth == 25 {
                // Another worker joins, and is never polled again.
                assert!(!other.poll());
            }
        }
        drop(driver);
        assert_gone(&numbers);
        let ended: u64 = numbers.all_counts(REGISTRATIONS).values().sum();
        let made = u64::try_from(registry.requests()).unwrap();
        // The first lease request only learns the registry's era, which is no outcome.
        let uses_leases = registry.requests() > registry.calls().len();
        assert_eq!(ended + u64::from(uses_leases), made, "step {step}: each has one outcome");
    }
    for step in 0..80 {
        drop_at(step, config());
        drop_at(step, partitioned());
    }
}

#[test]
fn a_registry_that_panics_takes_the_worker_out_of_the_gauges() {
    let (numbers, _time, registry, mut driver, _peers) = start();
    driver.run(LEASED);
    assert_is(numbers.gauge(OWNING), 1.0);
    registry.plan([Fault::Panic]);
    catch_unwind(AssertUnwindSafe(|| driver.run(INTERVAL))).unwrap_err();
    assert_gone(&numbers);
    assert_eq!(numbers.counts(STOPS), "panicked=1");
    assert_eq!(numbers.counts(REGISTRATIONS), "abandoned=1 counted=3");
    assert_eq!(numbers.counts(CHANGES), "granted=1 starting=1 stopped=1");
}

#[test]
fn a_registry_that_panics_takes_a_partitioned_worker_out_of_the_gauges() {
    let (numbers, _time, registry, mut driver, _peers) = recorded(partitioned());
    driver.run(LEASED);
    assert_is(numbers.gauge(OWNING), 1.0);
    registry.plan([Fault::Panic]);
    catch_unwind(AssertUnwindSafe(|| driver.run(INTERVAL))).unwrap_err();
    assert_gone(&numbers);
    assert_eq!(numbers.counts(STOPS), "panicked=1");
    assert_eq!(numbers.all_counts(REGISTRATIONS)["abandoned"], 1);
}

/// Who waits for a lease to end, in a task that cannot be woken.
struct Unwakeable;

impl Wake for Unwakeable {
    fn wake(self: Arc<Self>) {
        panic!("a bug in an executor, as this test wants it")
    }
}

#[test]
fn a_driver_panic_between_two_leases_resets_the_gauges() {
    let (numbers, time, registry, mut driver, mut peers) = recorded(partitioned());
    driver.run(LEASED);
    let lease = change(&mut peers).lease().unwrap();
    let mut ended = Box::pin(lease.ended());
    let waker = Waker::from(Arc::new(Unwakeable));
    assert!(ended.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    let (_other_peers, other) = discover(registry.server().link(), time.clone(), partitioned());
    let mut other = Driver::of(&time, other);
    let rebalance = || time.pass(5 * INTERVAL, || assert!(!driver.poll() && !other.poll()));
    catch_unwind(AssertUnwindSafe(rebalance)).unwrap_err();
    assert_eq!(numbers.counts(CHANGES), "granted=2 starting=1");
    assert_gone(&numbers);
    assert_eq!(numbers.counts(STOPS), "panicked=1");
    // The list of who waits is poisoned, and panics when one leaves it.
    std::mem::forget(ended);
}

#[test]
fn the_ownership_gauges_drop_to_zero_during_a_hand_off() {
    fn check<S: Sharing>(config: &Config<S>) {
        let (numbers, _time, registry, mut driver, mut peers) = recorded(config.clone());
        driver.run(LEASED);
        assert_is(numbers.gauge(OWNING), 1.0);
        change(&mut peers);
        stop_with_hand_off(&registry, &mut driver, &mut peers);
        registry.plan([Fault::Hang]);
        assert!(!driver.poll(), "it waits for the registry");
        assert_is(numbers.gauge(OWNING), 0.0);
        assert_is(numbers.gauge(OWNED), 0.0);
        assert_is(numbers.gauge(WORKERS), 1.0);
        drop(driver);
        assert_gone(&numbers);
        assert_eq!(numbers.counts(STOPS), "stopped=1");
    }
    check(&config());
    check(&partitioned());
}
