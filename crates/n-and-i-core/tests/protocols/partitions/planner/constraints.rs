//! Avoided workers, pinned partitions, too-hot partitions and arbitrary input.

use n_and_i_core::partitions::placement::Load;
use n_and_i_core::partitions::placement::planner::{Move, Partition, Reason, Worker};
use n_and_i_core_support::world::{Random, seeds};

use super::group::Group;

#[test]
fn only_the_partitions_of_a_departed_worker_move() {
    let mut group = Group::new(5, 100);
    group.workers.pop();
    let moves = group.plan().moves;
    assert_eq!(moves.len(), 20);
    assert!(moves.iter().all(|step| (step.from, step.reason) == (None, Reason::Unowned)));
    group.assert_fair(&[1.0; 100]);
}

#[test]
fn a_partition_moves_off_a_worker_on_its_avoid_list_unless_all_workers_are_listed() {
    let mut group = Group::new(3, 1);
    group.partitions[0].avoid = vec![0, 1];
    assert_eq!(
        group.plan().moves,
        [Move { partition: 0, from: Some(0), to: 2, reason: Reason::Avoided }]
    );
    group.partitions[0].avoid.push(2);
    assert_eq!(group.plan().moves, []);
}

#[test]
fn a_too_hot_partition_is_reported_and_gets_a_worker_to_itself() {
    let mut rates = [1.0; 31];
    rates[5] = 50.0;
    let outcome = Group::steady(4, &rates).plan();
    assert_eq!(outcome.too_hot, [5]);
    let count = |worker| outcome.owners.iter().filter(|&&owner| owner == worker).count();
    assert_eq!([0, 1, 2, 3].map(count), [10, 1, 10, 10]);
}

#[test]
fn spare_workers_do_not_make_a_partition_too_hot() {
    for rates in [&[9.0][..], &[9.0; 3]] {
        let outcome = Group::steady(5, rates).plan();
        assert_eq!((outcome.too_hot, outcome.moves), (vec![], vec![]));
    }
}

fn arbitrary(random: &mut Random) -> Group {
    let (workers, is_extreme) = (random.index(9), random.one_in(2));
    let mut group = Group::new(workers, random.index(60));
    group.workers.fill_with(|| Worker {
        weight: random.pick(if is_extreme { &[0, 1_000, u32::MAX] } else { &[1, 2, 3] }),
        is_new: random.one_in(8),
        is_closed: random.one_in(5),
    });
    group.partitions.fill_with(|| Partition {
        load: match random.index(2) {
            _ if !is_extreme => Load::steady(random.pick(&[0.0, 1.0, 2.5, 7.0, 40.0])),
            0 => Load::steady(random.pick(&[
                f64::NAN,
                -1.0,
                -0.0,
                5e-324,
                1e-30,
                f64::MAX,
                f64::INFINITY,
            ])),
            _ => Load::from_bits(random.any()),
        },
        owner: random.index(workers + 2).checked_sub(1),
        avoid: (0..random.index(4)).map(|_| random.index(workers + 1)).collect(),
        is_pinned: random.one_in(6),
    });
    group
}

#[test]
fn any_input_gives_a_plan_that_keeps_the_constraints_and_settles() {
    for seed in seeds(3_000) {
        let before = arbitrary(&mut Random(seed));
        let (mut group, workers) = (before.clone(), before.workers.len());
        let owners = group.plan().owners;
        assert_eq!(owners.len(), if workers == 0 { 0 } else { before.partitions.len() });
        for ((old, new), owner) in before.partitions.iter().zip(&group.partitions).zip(owners) {
            assert!(owner < workers && new.owner == Some(owner));
            let is_allowed =
                |worker: usize| !before.workers[worker].is_closed && !old.avoid.contains(&worker);
            let has_choice = (0..workers).any(is_allowed);
            match old.owner.filter(|&worker| worker < workers) {
                Some(current) if old.is_pinned || !has_choice => assert_eq!(owner, current),
                Some(current) if current == owner => assert!(!old.avoid.contains(&owner)),
                _ => assert_eq!(is_allowed(owner), has_choice),
            }
        }
        assert!((0..20).any(|_| group.plan().moves.is_empty()), "{before:?}");
    }
}
