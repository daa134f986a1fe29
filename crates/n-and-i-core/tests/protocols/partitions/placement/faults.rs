//! Wrong plans, damaged notes, and workers that cannot plan.

use n_and_i_core::partitions::placement::{ByCount, Diagnostic, Part};
use n_and_i_core::partitions::{Note, PartitionSet, Proposal, ViewReply, ViewRequest};
use n_and_i_core_support::world::{Random, seeds};

use super::group::Group;

fn four() -> Group {
    Group::new(vec![1.0; 24]).settle_seconds(&[1; 4], 100.0)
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
                let parts = group.workers.iter().map(|worker| (worker.id, part.into())).collect();
                let header = header.map_or(plan.text, String::from);
                let proposal = Proposal::new(plan.stamp, header, body.map(String::from), parts);
                group.ask(&ViewRequest::Propose(proposal.unwrap()));
                group.run_seconds(10.0);
                group.assert_all_owned();
                group.run_seconds(40.0);
                assert!(
                    group
                        .workers
                        .iter()
                        .all(|worker| worker.placer.planned() == Some(&worker.owned))
                );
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
    group.run_seconds(5.0);
    assert_eq!(group.summary().workers[0].weight, Some(1));
    assert_eq!((group.tally.moves, group.tally.diagnostics), (0, vec![]));
}

#[test]
fn another_worker_writes_the_plan_if_the_planning_worker_dies() {
    let mut group = four();
    group.workers[0].machine.handle_drain(group.now);
    let planner = (0..100).find_map(|_| {
        group.run_seconds(0.02);
        group.workers.iter().position(|worker| worker.view_request == Some(ViewRequest::Read))
    });
    group.workers.remove(planner.unwrap());
    group.run_seconds(6.5);
    assert!(group.tally.moves >= 4, "{:?}", group.tally);
    group.run_seconds(10.0);
    assert_eq!(group.counts(), [0, 12, 12]);
}

#[test]
fn workers_share_by_count_while_view_requests_fail_for_some_or_all() {
    for blind in [1, 3] {
        let mut group = four();
        group.workers[1..=blind].iter_mut().for_each(|worker| worker.is_blind = true);
        group.stop();
        group.run_seconds(30.0);
        assert_eq!(group.counts(), [8; 3]);
        assert!(group.tally.diagnostics.contains(&Diagnostic::SharesByCount(ByCount::NoPlan)));
        group.workers.iter_mut().for_each(|worker| worker.is_blind = false);
        group.run_seconds(700.0);
        assert!(group.workers.iter().all(|worker| worker.placer.planned() == Some(&worker.owned)));
    }
}

const fn is_by_count(diagnostic: &Diagnostic) -> bool {
    matches!(diagnostic, Diagnostic::SharesByCount(_))
}

fn all_have_notes(group: &mut Group) -> bool {
    let ViewReply::View(view) = group.ask(&ViewRequest::Read) else { return false };
    view.workers.iter().all(|worker| worker.note.is_some())
}

/// Applies a random event. At least two workers remain that are neither drained nor leaving.
fn disturb(group: &mut Group, random: &mut Random) {
    let staying =
        group.workers.iter().filter(|worker| !worker.is_leaving && !worker.machine.is_drained());
    let has_spare = staying.count() > 2;
    let index = random.pick(&(0..group.workers.len()).collect::<Vec<_>>());
    match random.below(8) {
        0 if has_spare => group.stop(),
        // A member that dies before its note arrives looks like one that shares by count.
        1 if has_spare && all_have_notes(group) => drop(group.workers.remove(index)),
        2 if has_spare => group.workers[index].machine.handle_drain(group.now),
        3 => group.workers[index].machine.handle_resume(group.now),
        4 => group.workers[index].broken = PartitionSet::all(random.pick(&[0, 0, 1, 24])),
        5 if random.one_in(3) => group.restart_store_empty_after_seconds(random.pick(&[1, 12])),
        _ if group.workers.len() < 7 => group.start(random.pick(&[1, 2])),
        _ => {}
    }
}

#[test]
fn random_events_neither_disable_load_balancing_nor_leave_a_partition_unowned() {
    for seed in seeds(25) {
        let random = &mut Random(seed);
        let mut group =
            Group::new(vec![1.0; random.pick(&[1, 3, 24])]).settle_seconds(&[1; 4], 20.0);
        for _ in 0..8 {
            for _ in 0..3 {
                disturb(&mut group, random);
                group.run_seconds(random.pick(&[0.02, 0.06, 0.3, 3.0]));
            }
            group.run_seconds(35.0);
            // A failing partition may be moving just now.
            let is_owned = (0..10).any(|_| {
                group.run_seconds(0.5);
                group.counts().iter().sum::<u32>() as usize == group.loads.len()
            });
            assert!(is_owned, "{:?}", group.counts());
            assert_eq!(group.tally.diagnostics.iter().find(|event| is_by_count(event)), None);
        }
    }
}

/// The departure leaves a vacancy, for which the plan may keep the drained worker's old part. A
/// load report during the drain then replaces the note that acknowledged that part.
#[test]
fn a_short_drain_just_after_another_worker_leaves_keeps_load_balancing_on() {
    // The first load reports are due about three seconds after this.
    let settled = [3, 4, 5].map(|workers| {
        let loads = (0..24).map(|partition| f64::from(1 + partition % 5)).collect();
        Group::new(loads).settle_seconds(&vec![1; workers], 57.0)
    });
    for seed in seeds(160) {
        let random = &mut Random(seed);
        let mut group = settled[random.pick(&[0, 1, 2])].clone();
        group.run_seconds(random.pick(&[0.02, 0.5, 1.0, 1.5, 2.0]));
        group.stop();
        group.run_seconds(random.pick(&[0.2, 0.4, 0.8, 1.6]));
        group.workers.last_mut().unwrap().machine.handle_drain(group.now);
        group.run_seconds(random.pick(&[0.3, 0.9, 1.6, 2.2, 3.0]));
        group.workers.last_mut().unwrap().machine.handle_resume(group.now);
        group.run_seconds(15.0);

        assert_eq!(group.tally.diagnostics.iter().find(|event| is_by_count(event)), None);
        group.assert_all_owned();
        for worker in group.view().workers {
            let note = worker.note.unwrap();
            let acknowledgement = format!("planned={}&", worker.partitions);
            assert!(note.text().contains(&acknowledgement), "{acknowledgement} in {note:?}");
        }
    }
}
