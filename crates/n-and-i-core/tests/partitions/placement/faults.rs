//! Wrong plans, damaged notes, and workers that cannot plan.

use n_and_i_core::partitions::{Note, PartitionSet, Proposal, ViewRequest};
use n_and_i_core::placement::{ByCount, Diagnostic, Part};

use super::group::Group;

fn four() -> Group {
    Group::new(vec![1.0; 24]).settle(&[1; 4], 100.0)
}

#[test]
fn a_wrong_plan_is_replaced_within_two_intervals() {
    let wrong = [0, 3, 24, 999].map(|count| Part::new(PartitionSet::all(count)).encode());
    for part in wrong.iter().map(String::as_str).chain(["", "set=9-1&&="]) {
        for header in [None, Some("?"), Some("mode=planned&taken=1"), Some("mode=too_large")] {
            for body in [None, Some("shares=1:1:0-23&sum=0")] {
                println!("{header:?}, {body:?}, {part:?}");
                let mut group = four();
                let plan = group.view().plan;
                let parts = group.workers.iter().map(|it| (it.id, part.into())).collect();
                let header = header.map_or(plan.text, String::from);
                let proposal = Proposal::new(plan.stamp, header, body.map(String::from), parts);
                group.ask(&ViewRequest::Propose(proposal.unwrap()));
                group.run(10.0);
                group.assert_all_owned();
                group.run(40.0);
                assert!(group.workers.iter().all(|it| it.placer.planned() == Some(&it.owned)));
                assert!(group.busiest() <= 7.0, "{:?}", group.counts());
                let replaced = group.tally.diagnostics.contains(&Diagnostic::ReplacedDamagedPlan);
                assert_eq!(replaced, body.is_some());
            }
        }
    }
}

#[test]
fn a_damaged_note_is_replaced_without_a_move() {
    let mut group = four();
    let note = Note::new(1_000, "weight=0&loads=70000:x;;&failing=%").unwrap();
    group.ask(&ViewRequest::Publish { worker: group.workers[0].id, note });
    group.run(5.0);
    assert_eq!(group.summary().workers[0].weight, Some(1));
    assert_eq!((group.tally.moves, group.tally.diagnostics), (0, vec![]));
}

#[test]
fn another_worker_takes_the_turn_of_a_planner_that_dies() {
    let mut group = four();
    group.workers[0].machine.handle_drain(group.now);
    let planner = (0..100).find_map(|_| {
        group.run(0.02);
        group.workers.iter().position(|it| it.view_request == Some(ViewRequest::Read))
    });
    group.workers.remove(planner.unwrap());
    group.run(6.5);
    assert!(group.tally.moves >= 4, "{:?}", group.tally);
    group.run(10.0);
    assert_eq!(group.counts(), [0, 12, 12]);
}

#[test]
fn workers_share_by_count_while_view_requests_fail_for_some_or_all() {
    for blind in [1, 3] {
        let mut group = four();
        group.workers[1..=blind].iter_mut().for_each(|it| it.is_blind = true);
        group.stop();
        group.run(30.0);
        assert_eq!(group.counts(), [8; 3]);
        assert!(group.tally.diagnostics.contains(&Diagnostic::SharesByCount(ByCount::NoPlan)));
        group.workers.iter_mut().for_each(|it| it.is_blind = false);
        group.run(700.0);
        assert!(group.workers.iter().all(|it| it.placer.planned() == Some(&it.owned)));
    }
}
