//! Tests of the partitions protocol. This file runs random groups under every kind of fault: no
//! partition may ever have two owners, and each must have one when the faults are over.

mod answers;
mod balancing;
mod broken;
mod clockless;
mod departures;
mod extremes;
mod guard;
mod handovers;
mod machine;
mod margins;
mod notes;
mod outages;
mod outputs;
mod overload;
mod placement;
mod planner;
mod reads;
mod scene;
mod schedule;
mod slow_links;
mod spread_shapes;
mod text;
mod worker;

use std::time::Duration;

use n_and_i_core_support::effort::short_or_full;
use n_and_i_core_support::world::{Faults, INTERVAL, Size, World, seeds};

type Subject = Option<n_and_i_core::partitions::Table>;

n_and_i_core_support::store_tests!(Subject);

/// Runs random groups under faults, and checks that they recover. `is_sure` says whether the
/// registry detects data loss.
fn survives(is_sure: bool) {
    let mut requests = 0;
    for seed in seeds(short_or_full(20, 120)) {
        let faults = Faults {
            messages: [4, 12, 60, 1_000][usize::try_from(seed % 4).unwrap()],
            every: INTERVAL * [1, 4, 16][usize::try_from(seed % 3).unwrap()] / 4,
            is_sure,
        };
        let partitions = 5;
        let mut world: World = World::new(seed, partitions, faults);
        world.steers = seed % 5 < 2;
        world.bare_percent = [100, 50, 0, 0, 0][usize::try_from(seed % 5).unwrap()];
        (0..2).for_each(|_| world.start());
        world.run(INTERVAL * 400);
        world.recover();
        world.run(INTERVAL * 14);
        world.assert_settled();
        requests += world.requests;
    }
    println!("{requests} requests");
}

#[test]
fn no_partition_has_two_owners() {
    let detects_data_loss = true;
    survives(detects_data_loss);
}

#[test]
fn no_partition_has_two_owners_if_the_registry_cannot_detect_data_loss() {
    let detects_data_loss = false;
    survives(detects_data_loss);
}

#[test]
fn no_partition_has_two_owners_if_a_request_is_repeated_after_a_hidden_failover() {
    for seed in seeds(short_or_full(4, 120)) {
        let messages = if seed % 2 == 0 { 12 } else { 1_000 };
        let faults = Faults { messages, every: INTERVAL, is_sure: false };
        let partitions = 5;
        let mut world: World = World::new(seed, partitions, faults);
        world.loses_grants = true;
        world.steers = seed % 3 == 0;
        (0..3).for_each(|_| world.start());
        world.run(INTERVAL * 200);
        world.recover();
        world.run(INTERVAL * 18);
        world.assert_settled();
    }
}

#[test]
fn no_partition_has_two_owners_if_workers_start_with_different_group_settings() {
    seeds(short_or_full(24, 60)).for_each(|seed| World::<Subject>::mix_terms(seed, 400));
}

#[test]
fn an_eviction_reaches_every_worker_of_a_large_group() {
    n_and_i_core_support::evict_in_batches::<Subject>();
}

/// The outages are in seconds at an interval of 5 s, the unit that the documentation uses.
#[test]
fn a_short_registry_outage_pauses_no_work_and_moves_no_partition() {
    for seconds in [1, 3, 6] {
        let mut world: World = World::settled(Size { workers: 10, partitions: 256 });
        world.go_away(Duration::from_secs(seconds));
        world.run(INTERVAL * 8);
        assert_eq!((world.lost(), world.moved), (Duration::ZERO, 0), "{seconds} s");
    }
}
