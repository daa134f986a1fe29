//! The spread of consecutive ids in groups of many sizes, and with many histories.
//!
//! Where several workers take partitions at once, consumers drain at once. Otherwise the order in
//! which drains end decides who gets what, as `docs/internals/partitions-protocol.md` says.

use n_and_i_core_support::effort::short_or_full;
use n_and_i_core_support::world::{INTERVAL, Random, Size, World, seeds};
use n_and_i_core_support::{assert_skew_at_most, settle, together};

use super::Subject;

/// The seed of the tests that need only one.
const SEED: u64 = 1;

const PARTITIONS: [u32; 4] = [64, 251, 256, 1_024];

/// Returns how many times its fair share of ids a worker may have after changes of membership.
/// Larger groups get more slack, because there one more task is up to a sixth of a share.
fn limit(workers: usize) -> f64 {
    if workers <= 4 { 1.5 } else { 1.85 }
}

#[test]
fn workers_that_start_together_get_evenly_spaced_partitions() {
    for partitions in PARTITIONS {
        for workers in 2..=10 {
            let world = together::<Subject>(SEED, Size { workers, partitions });
            assert_skew_at_most(&world.leases(), 1.35);
        }
    }
}

#[test]
#[ignore = "long search"]
fn workers_that_start_one_by_one_get_evenly_spaced_partitions() {
    for seed in seeds(8) {
        for partitions in PARTITIONS {
            let mut world = together::<Subject>(seed, Size { workers: 1, partitions });
            world.drains_at_once = seed % 2 == 0;
            for workers in 2..=10 {
                world.start();
                let moved = settle(&mut world);
                assert_eq!(Some(&moved), world.owned().last(), "only the new share moves");
                let is_usual = workers <= 5 || (partitions == 251 && world.drains_at_once);
                assert_skew_at_most(&world.leases(), if is_usual { 1.5 } else { 1.7 });
            }
        }
    }
}

#[test]
fn workers_that_start_during_a_rebalance_get_evenly_spaced_partitions() {
    for seed in seeds(20) {
        let mut world = together::<Subject>(seed, Size { workers: 1, partitions: 251 });
        world.drains_at_once = true;
        let mut random = Random(seed);
        for _ in 2..=4 {
            world.start();
            world.run(INTERVAL * random.pick(&[0, 1, 3, 6, 12]) / 4);
        }
        settle(&mut world);
        assert_skew_at_most(&world.leases(), 1.5);
    }
}

#[test]
fn partitions_stay_evenly_spaced_as_workers_come_and_go() {
    for seed in seeds(8) {
        for partitions in PARTITIONS {
            let mut random = Random(seed);
            let mut present: Vec<usize> = (1..=2 + random.index(9)).collect();
            let mut started = present.len();
            let mut world = together::<Subject>(seed, Size { workers: started, partitions });
            world.drains_at_once = true;
            for _ in 0..short_or_full(6, 30) {
                if present.len() == 2 || (present.len() < 10 && random.one_in(2)) {
                    started += 1;
                    present.push(started);
                    world.start();
                } else {
                    let index = random.index(present.len());
                    let share = world.owned()[index];
                    let stop = random.pick(&[World::leave, World::crash]);
                    stop(&mut world, present.remove(index));
                    assert_eq!(settle(&mut world), share, "only the departed share moves");
                }
                settle(&mut world);
                assert_skew_at_most(&world.leases(), limit(present.len()));
            }
        }
    }
}

#[test]
fn a_rolling_update_keeps_the_spread() {
    for workers in 2..=10 {
        let mut world = together::<Subject>(SEED, Size { workers, partitions: 251 });
        world.drains_at_once = true;
        for old in 1..=workers {
            world.start();
            world.run(INTERVAL / 2);
            world.leave(old);
            world.run(INTERVAL);
        }
        assert_eq!(settle(&mut world), 251);
        assert_skew_at_most(&world.leases(), 1.2);
    }
}
