//! The registry inside one process keeps the contract of `PairStore`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_lite::future::block_on;
use n_and_i::{
    Config, HandOff, Left, MemoryRegistry, PairStore, RegistrationError, Reply, Request,
    ServerTime, Stamp, WorkerId,
};
use n_and_i_core::{News, Pair, Place, Share};

/// A registry, and its clock in seconds.
fn registry() -> (MemoryRegistry, Arc<AtomicU64>) {
    let seconds = Arc::new(AtomicU64::new(1000));
    let clock = Arc::clone(&seconds);
    let now = move || ServerTime::from_micros(clock.load(Ordering::Relaxed) * 1_000_000);
    (MemoryRegistry::with_clock(now), seconds)
}

fn config(name: &str) -> Config {
    Config::new(name, Duration::from_secs(10)).unwrap()
}

fn register(
    registry: &MemoryRegistry,
    config: &Config,
    stamp: u128,
    not_after: Option<u64>,
) -> Result<Reply, RegistrationError> {
    let not_after = not_after.map(|seconds| ServerTime::from_micros(seconds * 1_000_000));
    let request = Request::new(config.group(), Stamp::from_u128(stamp), not_after);
    block_on(registry.register(request)).map(|registered| registered.reply)
}

/// The replies to registrations at these times, each with a stamp of its own.
fn replies<const N: usize>(times: [u64; N]) -> [Reply; N] {
    let (registry, clock) = registry();
    let mut stamp = 0;
    times.map(|seconds| {
        clock.store(seconds, Ordering::Relaxed);
        stamp += 1;
        register(&registry, &config("a"), stamp, None).unwrap()
    })
}

#[test]
fn the_registry_counts_per_interval_and_reports_the_previous_intervals_count() {
    let [first, second, next, later] = replies([1001, 1009, 1010, 1019]);
    assert_eq!((first.interval, first.index, first.replicas), (100, 0, None));
    assert_eq!((first.at.as_micros(), first.previous_stamp), (1_001_000_000, None));
    assert_eq!((second.index, second.stamp), (1, first.stamp));

    assert_eq!((next.interval, next.index, next.replicas), (101, 0, Some(2)));
    assert_eq!(next.previous_stamp, Some(first.stamp));
    assert_ne!(next.stamp, first.stamp);
    assert_eq!((later.replicas, later.previous_stamp), (Some(2), Some(first.stamp)));
}

#[test]
fn no_previous_count_is_reported_after_an_interval_without_registrations() {
    let [_, after] = replies([1000, 1020]);
    assert_eq!((after.interval, after.replicas, after.previous_stamp), (102, None, None));
}

#[test]
fn an_interval_gets_a_new_stamp_when_the_clock_steps_back_into_it() {
    let [original, _, reopened, next] = replies([1000, 1010, 1005, 1010]);
    assert_eq!((reopened.interval, reopened.previous_stamp), (100, None));
    assert_ne!(reopened.stamp, original.stamp);
    assert_eq!(next.previous_stamp, Some(reopened.stamp));
}

#[test]
fn late_requests_are_refused_and_not_counted() {
    let (registry, _) = registry();
    let error = register(&registry, &config("a"), 1, Some(999)).unwrap_err();
    assert!(matches!(error, RegistrationError::TooLate { at } if at.as_micros() == 1_000_000_000));
    assert_eq!(register(&registry, &config("a"), 2, Some(1000)).unwrap().index, 0);
}

#[test]
fn groups_are_told_apart_by_name_and_prefix_and_shared_by_clones() {
    let (registry, _) = registry();
    for config in [config("a"), config("b"), config("a").with_prefix("p").unwrap()] {
        assert_eq!(register(&registry, &config, 1, None).unwrap().index, 0);
    }
    assert_eq!(register(&registry.clone(), &config("a"), 1, None).unwrap().index, 1);
    assert!(format!("{registry:?}").contains("{a}:"));
    assert_eq!(<MemoryRegistry as PairStore>::KIND, "memory");
}

#[test]
fn groups_that_have_expired_are_forgotten_when_another_begins() {
    let (registry, clock) = registry();
    for (seconds, name, is_kept) in [(1000, "a", true), (1030, "b", true), (1031, "c", false)] {
        clock.store(seconds, Ordering::Relaxed);
        register(&registry, &config(name), 1, None).unwrap();
        let groups = format!("{registry:?}");
        assert_eq!(groups.contains("{a}:"), is_kept, "{groups}");
    }
}

/// Returns whether a standby with the configuration `successor` gets the place of a lone worker,
/// which has released it this many seconds after its announcement.
fn gets_place(successor: &Config, seconds: u64) -> bool {
    let ((registry, clock), config) = (registry(), config("a"));
    let [leaver, standby] = [1, 2].map(WorkerId::from_u128);
    let announcement = registry.hand_off(config.group(), leaver, HandOff::Announce);
    let announced = block_on(announcement).unwrap().at;
    let [.., Reply { interval, stamp, .. }] = [1000, 1010, 1020, 1030].map(|at| {
        clock.store(at, Ordering::Relaxed);
        register(&registry, &config, at.into(), None).unwrap()
    });

    clock.store(1000 + seconds, Ordering::Relaxed);
    let pair = Pair::new(0, 1).unwrap();
    let share = Share::new(pair, pair);
    let place = Place { interval, stamp, index: 0, replicas: 1, share, stage: 100 };
    let left = Left { place, announced, between: [announced, ServerTime::MAX] };
    block_on(registry.release(config.group(), leaver, left));
    let reply = block_on(registry.hand_off(successor.group(), standby, HandOff::StandBy));
    matches!(reply.unwrap().news, News::Place { .. })
}

#[test]
fn a_place_is_handed_over_only_within_three_intervals_and_to_a_standby_with_the_same_gap() {
    assert!(gets_place(&config("a"), 30));
    assert!(!gets_place(&config("a"), 31));
    assert!(!gets_place(&config("a").with_gap(0.2).unwrap(), 30));
}
