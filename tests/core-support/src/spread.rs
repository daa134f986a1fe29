//! Checks that consecutive task ids are spread over the workers. An id belongs to the partition
//! `id % partitions`, so a worker with a long run of partitions would get most of a small table.

use n_and_i_core::partitions::PartitionSet;

use crate::world::{INTERVAL, Size, Store, World};

/// The number of consecutive ids that are checked together, like the rows of a small table.
const IDS: u32 = 60;
const SEED: u64 = 1;

/// Asserts that no 60 consecutive ids give a worker more than `limit` times its share.
#[track_caller]
pub fn assert_skew_at_most(leases: &[PartitionSet], limit: f64) {
    let partitions: u32 = leases.iter().map(PartitionSet::len).sum();
    let workers = u32::try_from(leases.len()).unwrap();
    for lease in leases {
        let owns = |id: &u32| lease.contains(u16::try_from(id % partitions).unwrap());
        // The busiest window starts at a partition of the worker. It may wrap around.
        for first in lease.iter().map(u32::from) {
            let tasks = u32::try_from((first..first + IDS).filter(owns).count()).unwrap();
            assert!(
                f64::from(tasks * workers) <= limit * f64::from(IDS),
                "one of {workers} workers has {tasks} of the ids from {first}, by {lease} of {partitions}"
            );
        }
    }
}

/// Runs the group until it is stable. Returns how many partitions have moved.
pub fn settle<S: Store>(world: &mut World<S>) -> u32 {
    world.run(INTERVAL * 7);
    world.assert_settled();
    std::mem::take(&mut world.moved)
}

/// Returns a stable group whose workers have started together.
pub fn together<S: Store>(seed: u64, Size { workers, partitions }: Size) -> World<S> {
    let mut world = World::calm(seed, partitions);
    (0..workers).for_each(|_| world.start());
    settle(&mut world);
    world
}

pub fn four_workers_that_start_together_share_consecutive_ids_evenly<S: Store>() {
    let world = together::<S>(SEED, Size { workers: 4, partitions: 251 });
    assert_skew_at_most(&world.leases(), 1.1);
}

pub fn consecutive_ids_stay_evenly_shared_through_joins_and_a_crash<S: Store>() {
    let mut world = together::<S>(SEED, Size { workers: 1, partitions: 251 });
    for _ in 2..=4 {
        world.start();
        settle(&mut world);
        assert_skew_at_most(&world.leases(), 1.25);
    }
    world.crash(2);
    settle(&mut world);
    assert_skew_at_most(&world.leases(), 1.25);
}

pub fn more_than_4096_partitions_are_assigned_in_contiguous_ranges<S: Store>() {
    let world = together::<S>(SEED, Size { workers: 2, partitions: 4_096 });
    assert_skew_at_most(&world.leases(), 1.0);

    let mut world = together::<S>(SEED, Size { workers: 2, partitions: 4_098 });
    world.start();
    settle(&mut world);
    let mut leases: Vec<_> = world.leases().iter().map(ToString::to_string).collect();
    leases.sort();
    assert_eq!(leases, ["0-1365", "1366-2048,3415-4097", "2049-3414"]);
}
