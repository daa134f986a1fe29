//! Tests where idle partitions go when workers join.

use std::num::NonZeroU32;

use super::group::Group;

/// Returns ten workers on 251 partitions, of which every tenth is busy.
fn ten_workers(weight: u32) -> Group {
    let loads = (0..251).map(|partition| f64::from(partition % 10 == 0));
    Group::new(loads.collect()).settle_seconds(&[weight; 10], 600.0)
}

fn add_five_workers(group: &mut Group, weight: u32) {
    for _ in 0..5 {
        group.start(weight);
        group.run_seconds(15.0);
    }
    group.run_seconds(120.0);
    group.assert_all_owned();
    println!("{} moves, to the counts {:?}", group.tally.moves, group.counts());
}

#[test]
fn idle_partitions_do_not_pile_up_on_the_least_busy_workers() {
    let mut group = ten_workers(1);
    add_five_workers(&mut group, 1);
    // Sharing by count takes 94 moves, and gives each worker 16 or 17 partitions.
    assert!(group.tally.moves <= 120);
    assert!(group.counts().iter().all(|count| *count <= 34));
    assert!(group.busiest() <= 2.0);
}

#[test]
#[ignore = "long run in virtual time"]
fn adding_workers_of_another_weight_moves_few_idle_partitions() {
    for (old_weight, new_weight, most_moves, most_load) in [(1, 3, 200, 4.0), (3, 1, 50, 3.0)] {
        let mut group = ten_workers(old_weight);
        add_five_workers(&mut group, new_weight);
        assert!(group.tally.moves <= most_moves);
        assert!(group.busiest() <= most_load);
    }
}

#[test]
fn new_workers_with_max_partitions_get_busy_partitions_and_not_only_idle_ones() {
    let mut group = ten_workers(1);
    group.limit = NonZeroU32::new(12);
    add_five_workers(&mut group, 1);
    assert!(group.tally.moves <= 120);
    assert!(group.counts()[10..].iter().all(|count| *count <= 12));
    for worker in &group.workers[10..] {
        assert!(worker.owned.iter().any(|partition| group.loads[usize::from(partition)] > 0.0));
    }
    assert!(group.busiest() <= 3.0);
}

#[test]
fn weights_divide_idle_partitions() {
    let mut loads = vec![0.0; 251];
    loads[0] = 1.0;
    let mut group = Group::new(loads).settle_seconds(&[1; 10], 600.0);
    add_five_workers(&mut group, 3);
    // One big worker takes the busy partition. The others share the rest by weight.
    let counts = group.counts();
    assert!(counts[..10].iter().all(|count| *count <= 12));
    assert_eq!(counts[10..].iter().filter(|count| **count >= 30).count(), 4);
}
