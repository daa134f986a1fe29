//! Which owners a worker caches, when it refreshes them, and which peers it reports as unreachable.

mod large_groups;
mod reader;

use std::time::Duration;

use n_and_i_core::partitions::worker::{Diagnostic, Miss, Purpose};
use n_and_i_core::partitions::{PartitionSet, Phase, Terms, ViewReply, WorkerView};
use n_and_i_core_support::world::{INTERVAL, terms};

use reader::{Asked, PARTITIONS, Reader, expire, id};

#[test]
fn refreshes_are_a_thirty_second_of_an_interval_apart_but_at_most_250_ms() {
    for (interval, pause) in [(3_200, 100), (60_000, 250)] {
        let terms = Terms::new(Duration::from_millis(interval), PARTITIONS.into()).unwrap();
        let mut reader = Reader::gateway_with(terms, 2);
        reader.view.free = PartitionSet::new();
        reader.refresh();
        assert_eq!(reader.pause_before_refresh(), Duration::from_millis(pause));
    }
}

#[test]
fn refreshes_are_eager_if_the_first_view_shows_a_change_in_progress() {
    // Eager refreshes are a millisecond apart for each worker.
    let (eager, usual) = (Duration::from_millis(30), INTERVAL / 32);
    // The last worker has no partitions.
    for (phase, free, pause) in [
        (Phase::Leaving, 0, usual),
        (Phase::Leaving, 1, eager),
        (Phase::Member, 0, eager),
        (Phase::Standby, 0, eager),
    ] {
        let mut reader = Reader::gateway(29);
        reader.view.workers.push(WorkerView::new(id(29), phase));
        reader.view.free = reader.view.free.lowest(free);
        reader.refresh();
        assert_eq!(reader.pause_before_refresh(), pause, "{phase:?}, {free} free");
    }
}

#[test]
fn a_successful_refresh_restarts_the_count_of_failures() {
    let mut reader = Reader::gateway(2);
    for _ in 0..2 {
        reader.fault = |_| None;
        reader.refresh();
        let reports = reader.take_reports();
        assert!(matches!(reports[..], [Diagnostic::ViewFailed { attempt: 1, .. }]), "{reports:?}");
        reader.fault = Some;
        reader.refresh();
    }
}

#[test]
fn a_worker_is_alone_while_all_other_workers_are_leaving() {
    // The member of the larger group reads only the changes.
    for workers in [2, 40] {
        let mut reader = Reader::member(workers);
        for other in &mut reader.view.workers[1..] {
            other.phase = Phase::Leaving;
        }
        reader.refresh();
        assert!(reader.worker.is_alone());
        reader.view.workers[1].phase = Phase::Member;
        reader.grant(1, PARTITIONS - 1);
        reader.refresh();
        assert!(!reader.worker.is_alone());
    }
}

#[test]
fn a_reply_of_the_wrong_kind_fails_the_refresh_and_fills_no_cache() {
    let faults: [fn(ViewReply) -> Option<ViewReply>; 3] = [
        |_| Some(ViewReply::Published { note: 1 }),
        |reply| match reply {
            ViewReply::View(view) => Some(ViewReply::Version(view.version)),
            _ => None,
        },
        |reply| match reply {
            ViewReply::View(view) => Some(ViewReply::Changes { view, workers: 2 }),
            _ => None,
        },
    ];
    for fault in faults {
        let mut reader = Reader::gateway(2);
        reader.fault = fault;
        reader.worker.refresh_owners(reader.now);
        assert_eq!(reader.run(Duration::ZERO), [Asked::Whole]);
        let failure = Diagnostic::ViewFailed { number: 1, purpose: Purpose::Lookup, attempt: 1 };
        assert_eq!(reader.take_reports(), [failure]);
        assert_eq!(reader.owner(0), Err(Miss::NoView));
    }
}

#[test]
fn after_data_loss_owners_stay_cached_for_a_lease_unless_the_partition_count_has_changed() {
    for (age, count, expected) in [
        (INTERVAL * 199 / 100, PARTITIONS, Ok(id(1))),
        (INTERVAL * 2, PARTITIONS, Err(Miss::Unassigned)),
        (INTERVAL, PARTITIONS / 2, Err(Miss::Unassigned)),
    ] {
        let mut reader = Reader::gateway(2);
        reader.refresh();
        // The lease counts from the latest refresh, even if that has only checked the version.
        reader.run(INTERVAL / 2);
        assert_eq!(reader.refresh(), [Asked::Version]);
        reader.run(age);
        reader.change(|view| {
            view.terms = terms(count.into());
            view.workers.clear();
            view.free = PartitionSet::new();
            view.unknown = PartitionSet::all(count.into());
        });
        reader.refresh();
        assert_eq!(reader.owner(1), expected, "{count} partitions after {age:?}");
    }
}

#[test]
fn the_owners_are_forgotten_once_only_the_guards_of_a_moved_group_are_left() {
    let mut reader = Reader::gateway(2);
    reader.refresh();
    reader.change(|view| {
        view.terms = Terms::new(INTERVAL + Duration::from_millis(1), 1).unwrap();
        view.workers.truncate(1);
    });
    reader.refresh();
    let lookup = reader.worker.cached_owner(reader.now, 0, PARTITIONS.into());
    assert_eq!(lookup.owner, Err(Miss::Unassigned));
}

/// The owners may still be in the old registry, of which the new one's version says nothing.
#[test]
fn a_renewal_does_not_confirm_the_cached_owners_while_the_group_moves_between_registries() {
    for awaits_old_group in [false, true] {
        let mut reader = Reader::member(2);
        reader.awaits_old_group = awaits_old_group;
        reader.refresh();
        assert_eq!(reader.run(INTERVAL).contains(&Asked::Version), awaits_old_group);
    }
}

/// The version can stay the same if the server's clock has jumped forwards and back.
#[test]
fn an_expired_group_has_no_owners_until_a_renewal_shows_that_it_is_alive() {
    let mut reader = Reader::member(2);
    reader.run(INTERVAL * 4);
    expire(&mut reader.view);
    reader.refresh();
    assert!(reader.worker.is_alone());

    reader.view.last_request = reader.view.at;
    assert_eq!(reader.run(INTERVAL / 2), [Asked::Whole]);
    assert_eq!(reader.owner(1), Ok(id(1)));
    assert!(!reader.worker.is_alone());
}

/// Fails to reach these peers now, and again after each pause. Returns the reports.
fn fail_to_reach(reader: &mut Reader, partitions: &[u16], pauses: &[Duration]) -> Vec<Diagnostic> {
    let peers: Vec<_> = partitions.iter().map(|&one| reader.peer(one).unwrap()).collect();
    for &pause in [Duration::ZERO].iter().chain(pauses) {
        reader.run(pause);
        for peer in &peers {
            reader.worker.record_unreachable(reader.now, peer);
        }
    }
    reader.run(Duration::ZERO);
    reader.take_reports()
}

#[test]
fn a_peer_is_unreachable_after_four_intervals_of_failures_without_a_pause_of_over_three() {
    let long = INTERVAL * 3 + Duration::from_nanos(1);
    let cases: [(&[Duration], bool); 5] = [
        (&[INTERVAL; 3], false),
        (&[INTERVAL; 4], true),
        (&[INTERVAL, INTERVAL * 3, INTERVAL, INTERVAL], true),
        (&[INTERVAL, long, INTERVAL, INTERVAL, INTERVAL], false),
        (&[INTERVAL, long, INTERVAL, INTERVAL, INTERVAL, INTERVAL], true),
    ];
    // The gateway of the larger group reads only the changes.
    for workers in [2, 40] {
        for (pauses, is_reported) in cases {
            let mut reader = Reader::gateway(workers);
            reader.refresh();
            let warning = Diagnostic::PeerUnreachable { peer: reader.peer(1).unwrap() };
            let expected = Vec::from_iter(is_reported.then_some(warning));
            assert_eq!(fail_to_reach(&mut reader, &[1], pauses), expected, "{workers} {pauses:?}");
        }
    }
}

#[test]
fn a_peer_that_answers_again_is_no_longer_unreachable() {
    let mut reader = Reader::gateway(2);
    reader.refresh();
    let peer = reader.peer(1).unwrap();
    fail_to_reach(&mut reader, &[1], &[INTERVAL; 4]);
    assert!(reader.worker.record_reachable(&peer));
    reader.run(Duration::ZERO);
    assert_eq!(reader.take_reports(), [Diagnostic::PeerNoLongerUnreachable { peer }]);
}

/// During an outage, nobody evicts a crashed worker, so that worker only seems to renew its lease.
#[test]
fn an_outage_of_the_store_restarts_the_time_until_a_peer_is_unreachable() {
    let faults: [fn(ViewReply) -> Option<ViewReply>; 2] = [|_| None, |_| Some(ViewReply::NoGroup)];
    for fault in faults {
        let mut reader = Reader::gateway(2);
        reader.refresh();
        fail_to_reach(&mut reader, &[1], &[INTERVAL; 3]);
        reader.fault = fault;
        reader.refresh();
        reader.take_reports();
        reader.fault = Some;
        assert_eq!(fail_to_reach(&mut reader, &[1], &[INTERVAL; 3]), []);
        let warning = Diagnostic::PeerUnreachable { peer: reader.peer(1).unwrap() };
        assert_eq!(fail_to_reach(&mut reader, &[1], &[INTERVAL]), [warning]);
    }
}

#[test]
fn a_peer_without_an_address_is_never_reported_as_unreachable() {
    let mut reader = Reader::gateway(2);
    reader.view.workers[1].note = None;
    reader.refresh();
    assert_eq!(fail_to_reach(&mut reader, &[1], &[INTERVAL; 8]), []);
}
