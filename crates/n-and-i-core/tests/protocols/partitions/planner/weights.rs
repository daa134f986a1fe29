//! Each worker gets a share in proportion to its weight.

use n_and_i_core::partitions::placement::planner::Reason;
use n_and_i_core_support::world::{Random, seeds};

use super::group::{Group, events, uniform, zipf};

const JOIN_ORDERS: [[u32; 4]; 6] =
    [[2, 2, 1, 1], [2, 1, 2, 1], [2, 1, 1, 2], [1, 2, 2, 1], [1, 2, 1, 2], [1, 1, 2, 2]];

fn in_each_order(empty: &Group) -> [Group; 6] {
    JOIN_ORDERS.map(|weights| {
        let mut group = empty.clone();
        for weight in weights {
            group.join(weight);
        }
        group
    })
}

#[test]
fn without_load_weights_divide_the_partitions() {
    // Some smaller counts cannot be divided that evenly.
    for count in [6, 12, 18].into_iter().chain(22..130).chain([251, 256, 1_024]) {
        for empty in [Group::new(0, count), Group::steady(0, &vec![0.0; count])] {
            for group in in_each_order(&empty) {
                group.assert_fair(&vec![1.0; count]);
            }
        }
    }
}

#[test]
fn weights_divide_skewed_load() {
    for seed in seeds(10) {
        for (count, exponent) in [(24, 0.5), (24, 1.0), (64, 1.2), (251, 1.0), (251, 1.3)] {
            let rates = zipf(&mut Random(seed), count, exponent);
            for group in in_each_order(&Group::steady(0, &rates)) {
                group.assert_fair(&rates);
            }
        }
    }
}

#[test]
fn weights_divide_load_that_is_measured_after_the_workers_have_joined() {
    for seed in seeds(10) {
        let random = &mut Random(seed);
        let count = 64;
        let exponent = 1.0;
        let rates = zipf(random, count, exponent);
        for mut group in in_each_order(&Group::new(0, 64)) {
            for _ in 0..5 {
                group.minute(
                    &rates
                        .iter()
                        .map(|rate| rate * (0.95 + 0.1 * uniform(random)))
                        .collect::<Vec<_>>(),
                );
            }
            group.assert_fair(&rates);
        }
    }
}

#[test]
fn a_worker_that_joins_an_idle_group_gets_its_share_of_the_partitions() {
    for seed in seeds(10) {
        let (mut group, random) = (Group::new(4, 240), &mut Random(seed));
        for _ in 0..20 {
            group.minute(&events(random, &[0.02; 240]));
        }
        group.join(2);
        group.assert_fair(&[1.0; 240]);
    }
}

#[test]
fn a_join_moves_partitions_only_to_the_new_worker() {
    for workers in 1..30 {
        let moves = Group::new(workers, 256).join(1).moves;
        assert!(moves.iter().all(|step| step.to == workers), "{moves:?}");
        assert!(
            moves
                .iter()
                .all(|step| matches!(step.reason, Reason::Overloaded | Reason::Underloaded))
        );
    }
}

#[test]
fn a_heavy_partition_displaces_light_ones_from_a_big_worker() {
    let mut rates = [1.0; 41];
    rates[0] = 36.0;
    let mut group = Group::steady(3, &rates);
    group.workers[2].weight = 2;
    assert_eq!(group.plan().owners[0], 2);
    group.assert_fair(&rates);
}
