//! What a reader of more than 32 workers asks the store, and how often (rules 16, 19 and 20).

use std::time::Duration;

use n_and_i_core::ServerTime;
use n_and_i_core::partitions::worker::{Diagnostic, MAX_WAIT, Miss};
use n_and_i_core::partitions::{PartitionSet, View, ViewReply};
use n_and_i_core_support::world::INTERVAL;

use super::fail_to_reach;
use super::reader::Asked::{Changes, Version, Whole};
use super::reader::{PARTITIONS, Reader, VIEW_MILLIS, address_of, assign, expire, id};

const WORKERS: u16 = 40;
/// A partition that is free at first.
const FREE: u16 = 100;

type Change = fn(&mut View);

fn remove_addresses(view: &mut View, count: usize) {
    for worker in &mut view.workers[..count] {
        worker.note = None;
    }
}

#[test]
fn a_group_of_more_than_32_workers_reads_only_the_granted_and_the_free_partitions() {
    for (workers, read) in [(32, Whole), (33, Changes)] {
        let mut reader = Reader::gateway(workers);
        assert_eq!(reader.refresh(), [Whole]);
        reader.grant(1, FREE);
        reader.change(|view| {
            view.free = view.free.union(&view.workers[2].partitions);
            view.workers[2].partitions = PartitionSet::new();
        });
        assert_eq!(reader.refresh(), [Version, read]);
        assert_eq!(reader.run(INTERVAL), []);
        let owners = [FREE, 2, 3].map(|partition| reader.owner(partition));
        assert_eq!(owners, [Ok(id(1)), Err(Miss::Unassigned), Ok(id(3))]);
    }
}

#[test]
fn the_whole_view_is_read_after_a_view_from_which_changes_cannot_continue() {
    let cases: [(&str, Change, _); 5] = [
        ("data loss", |view| view.unknown = [FREE + 1].into_iter().collect(), Whole),
        ("expired", expire, Whole),
        ("no owner", |view| view.free = PartitionSet::all(PARTITIONS.into()), Whole),
        ("33 without an address", |view| remove_addresses(view, 33), Whole),
        ("32 without an address", |view| remove_addresses(view, 32), Changes),
    ];
    for (name, change, read) in cases {
        let mut reader = Reader::gateway(WORKERS);
        reader.change(change);
        reader.refresh();
        reader.grant(1, FREE);
        assert_eq!(reader.refresh(), [Version, read], "{name}");
        assert_eq!(reader.run(INTERVAL), [], "{name}");
    }
}

#[test]
fn the_whole_view_is_read_if_the_changes_may_miss_a_new_owner() {
    let cases: [(&str, Change); 3] = [
        ("new era", |view| view.era.by += 1),
        ("rollback", |view| view.token = Some(0)),
        ("late claim", |view| assign(view, 1, FREE)),
    ];
    for (name, change) in cases {
        let mut reader = Reader::gateway(WORKERS);
        reader.refresh();
        reader.change(change);
        assert_eq!(reader.refresh(), [Version, Changes, Whole], "{name}");
    }
}

#[test]
fn the_whole_view_is_read_if_the_store_cannot_list_the_changes_or_fails_to_three_times() {
    let mut reader = Reader::gateway(WORKERS);
    reader.refresh();
    reader.grant(1, FREE);
    reader.fault = |reply| match reply {
        ViewReply::Changes { view, .. } => Some(ViewReply::Version(view.version)),
        reply => Some(reply),
    };
    assert_eq!(reader.refresh(), [Version, Changes, Whole]);
    assert_eq!((reader.owner(FREE), reader.take_reports()), (Ok(id(1)), vec![]));

    reader.grant(2, FREE + 1);
    reader.fault = |reply| (!matches!(reply, ViewReply::Changes { .. })).then_some(reply);
    for read in [Changes, Changes, Changes, Whole] {
        assert_eq!(reader.refresh(), [Version, read]);
    }
    assert_eq!(reader.owner(FREE + 1), Ok(id(2)));
}

#[test]
fn a_shared_address_is_reported_once_a_restart_can_no_longer_explain_it() {
    let warning = [Diagnostic::AddressShared { address: "w0".to_owned(), workers: 2 }];
    let mut gateway = Reader::gateway(WORKERS);
    gateway.refresh();
    gateway.view.workers[1].note = Some(address_of(0));
    gateway.grant(1, FREE);
    gateway.refresh();
    assert_eq!(gateway.run(INTERVAL), [Whole]);
    assert_eq!(gateway.take_reports(), warning);

    // This time, the second worker has only just got its partitions.
    let mut member = Reader::member(WORKERS);
    member.run(INTERVAL * 4);
    member.refresh();
    member.view.workers[1].note = Some(address_of(0));
    member.view.token = Some(VIEW_MILLIS - 1);
    member.grant(1, FREE);
    assert_eq!(member.run(INTERVAL), [Version, Changes, Whole]);
    assert_eq!(member.take_reports(), []);
    let three_intervals = u64::try_from(3 * INTERVAL.as_micros()).unwrap();
    member.view.at = ServerTime::from_micros(member.view.at.as_micros() + three_intervals);
    member.run(INTERVAL * 3);
    assert_eq!(member.take_reports(), warning);
}

#[test]
fn a_member_publishes_its_address_again_if_the_view_or_the_changes_show_another() {
    for (workers, read) in [(32, Whole), (33, Changes)] {
        let mut reader = Reader::member(workers);
        reader.run(INTERVAL * 4);
        reader.refresh();
        reader.run(INTERVAL);
        assert_eq!(reader.notes, 1);
        reader.change(|view| view.workers[0].note = Some(address_of(99)));
        assert_eq!(reader.run(INTERVAL), [Version, read]);
        assert_eq!(reader.notes, 2);
    }
}

#[test]
fn more_unreachable_peers_than_one_request_can_name_are_all_reported() {
    let mut reader = Reader::gateway(WORKERS);
    reader.refresh();
    let all: Vec<_> = (0..WORKERS).collect();
    let reports = fail_to_reach(&mut reader, &all, &[INTERVAL / 2; 12]);
    let is_warning = |report: &Diagnostic| matches!(report, Diagnostic::PeerUnreachable { .. });
    assert!(reports.len() == all.len() && reports.iter().all(is_warning), "{reports:?}");
}

#[test]
fn during_a_change_refreshes_are_a_millisecond_apart_for_each_worker() {
    let mut reader = Reader::gateway(WORKERS);
    reader.view.free = PartitionSet::new();
    reader.refresh();
    assert_eq!(reader.pause_before_refresh(), INTERVAL / 32);
    reader.change(|view| view.workers.truncate(36));
    assert_eq!(reader.refresh(), [Version, Changes]);
    assert_eq!(reader.pause_before_refresh(), Duration::from_millis(36));

    // The changes do not list standbys, so a miss after a quiet period may begin a hand-over.
    reader.run(INTERVAL * 4);
    reader.refresh();
    assert_eq!(reader.pause_before_refresh(), Duration::from_millis(36));
}

#[test]
fn after_a_refresh_a_reader_pauses_for_four_round_trips_but_at_most_an_interval() {
    for (workers, latency, read, pause) in [
        (33, INTERVAL / 10, Changes, INTERVAL * 4 / 10),
        (33, INTERVAL / 10, Whole, INTERVAL * 4 / 10),
        (33, INTERVAL / 3, Changes, INTERVAL),
        // A small group makes only the usual pause.
        (32, INTERVAL / 10, Whole, INTERVAL / 32),
    ] {
        let mut reader = Reader::gateway(workers);
        reader.latency = latency;
        if read == Whole {
            reader.view.token = None;
        }
        reader.refresh();
        reader.change(|_| {});
        assert_eq!(reader.refresh(), [Version, read]);
        reader.run(pause / 2);
        assert_eq!(reader.pause_before_refresh(), pause / 2, "{workers} {latency:?} {read:?}");
    }
}

#[test]
fn a_slow_view_is_read_within_twelve_intervals_and_lookups_do_not_wait_for_a_postponed_read() {
    let mut reader = Reader::gateway(WORKERS);
    reader.view.token = None;
    reader.read_time = INTERVAL / 2;
    let mut longest = Duration::ZERO;
    for _ in 0..20 {
        reader.change(|_| {});
        reader.run(INTERVAL * 3);
        let (asked_at, ticket) = (reader.now, reader.worker.begin_refresh(reader.now));
        reader.run(Duration::ZERO);
        if reader.worker.has_refreshed(ticket) {
            continue;
        }
        let delay = reader.worker.poll_timeout().unwrap().saturating_duration_since(asked_at);
        let lookup = reader.worker.cached_owner(reader.now, 0, PARTITIONS.into());
        assert_eq!(lookup.refresh.is_some(), delay <= MAX_WAIT, "{delay:?}");
        assert_eq!(reader.run(delay), [Whole]);
        longest = longest.max(delay);
    }
    assert!((INTERVAL * 11..INTERVAL * 12).contains(&longest), "{longest:?}");
}

#[test]
fn a_read_of_the_whole_view_may_take_twelve_times_as_long_as_in_a_small_group() {
    for (workers, timeout) in [(32, INTERVAL / 2), (33, INTERVAL * 6)] {
        let mut reader = Reader::gateway(workers);
        reader.view.token = None;
        reader.refresh();
        reader.change(|_| {});
        reader.fault = |reply| (!matches!(reply, ViewReply::View(_))).then_some(reply);
        assert_eq!(reader.refresh(), [Version, Whole]);
        assert_eq!(reader.now.saturating_duration_since(reader.requests[1].0), timeout);
    }
}
