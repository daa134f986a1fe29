//! A failed rehearsal explains itself.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use n_and_i::Config;
use n_and_i::partitions::PartitionSet;
use n_and_i_sim::{Fault, Faults, Member, Rehearsal, Scenario, Violation};

use crate::support::seeds;

const ROWS: u8 = 12;
const LOST_UPDATE: &str = "an update is lost, as this test wants it";

fn config() -> Config {
    Config::new("feeds", Duration::from_secs(5)).unwrap()
}

#[derive(Clone, Copy, Default)]
struct Row {
    token: i64,
    cursor: u64,
}

#[derive(Default)]
struct Table {
    rows: RefCell<[Row; ROWS as usize]>,
    /// The worker, the time and the token of the latest write.
    last_write: Cell<(usize, Duration, i64)>,
}

/// When a job reads its row.
#[derive(Clone, Copy, PartialEq)]
enum Read {
    BeforeClaim,
    AfterClaim,
}

/// Advances each row's cursor with a fenced write, and panics if that overwrites another's update.
async fn advance_cursors(mut member: Member, table: Rc<Table>, read: Read) {
    while let Some(change) = member.peers.next().await {
        let Some(lease) = change.lease() else { continue };
        while lease.is_live() {
            let mut selected = *table.rows.borrow();
            for id in (0..ROWS).filter(|&id| lease.owns(id)).map(usize::from) {
                if !lease.is_live() || table.rows.borrow()[id].token > lease.token() {
                    break;
                }
                table.rows.borrow_mut()[id].token = lease.token();
                if read == Read::AfterClaim {
                    selected[id] = table.rows.borrow()[id];
                }
                member.time.sleep(Duration::from_millis(500)).await;
                let stored = &mut table.rows.borrow_mut()[id];
                if stored.token == lease.token() {
                    table.last_write.set((member.place, member.time.true_time(), lease.token()));
                    assert_eq!(stored.cursor, selected[id].cursor, "{LOST_UPDATE}");
                    stored.cursor += 1;
                }
            }
            lease.pause(Duration::from_secs(1)).await;
        }
    }
}

fn rehearse_stalls(read: Read, seed: u64) -> (Rehearsal, Rc<Table>) {
    let table = Rc::new(Table::default());
    let scenario = Scenario::new(3, Faults::none().with(Fault::LongStall, 0.2)).with_intervals(100);
    let consumer = |member| advance_cursors(member, Rc::clone(&table), read);
    (scenario.rehearse(&config(), seed, consumer), table)
}

/// Returns the first run that loses an update.
fn lose_an_update() -> (Rehearsal, Rc<Table>) {
    let mut runs = (1..500).map(|seed| rehearse_stalls(Read::BeforeClaim, seed));
    runs.find(|(rehearsal, _)| rehearsal.violation.is_some()).expect("some run loses an update")
}

#[test]
fn a_failure_prints_the_message_the_worker_the_time_and_the_latest_leases() {
    let (rehearsal, table) = lose_an_update();
    let (worker, time, token) = table.last_write.get();
    assert_eq!(rehearsal.violation, Some(Violation::Panicked { worker }));

    let text = rehearsal.to_string();
    println!("{text}");
    let headline = text.lines().next().unwrap();
    let start = format!("at {:.3} s with seed {}, ", time.as_secs_f64(), rehearsal.seed);
    assert!(headline.starts_with(&start) && headline.ends_with(LOST_UPDATE));
    assert!(headline.contains(&format!("worker {worker} panicked")));

    let gains = format!("worker {worker}: gains pair ");
    let last_gain = text.lines().rfind(|line| line.contains(&gains)).unwrap();
    assert!(last_gain.ends_with(&format!("with token {token}")));
    assert!(text.contains("fault: long-stall") && text.contains("the lease expired"));
    assert!(text.lines().count() < 40 && !rehearsal.trace.contains("server answers"));
    assert_eq!(rehearse_stalls(Read::BeforeClaim, rehearsal.seed).0, rehearsal);
}

#[test]
fn reading_a_row_after_its_claim_loses_no_update() {
    let (failed, _) = lose_an_update();
    for seed in seeds(40).chain([failed.seed]) {
        let (rehearsal, table) = rehearse_stalls(Read::AfterClaim, seed);
        assert_eq!(rehearsal.violation, None, "{rehearsal}");
        assert!(table.rows.borrow().iter().all(|row| row.cursor > 0), "{rehearsal}");
    }
}

#[test]
fn the_trace_has_every_fault_and_agrees_with_the_partitions_that_consumers_see() {
    let config = config().with_partitions(12).unwrap();
    let scenario = Scenario::new(3, Faults::all().with(Fault::Crash, 0.2)).with_intervals(100);
    for seed in seeds(10) {
        let rehearsal = scenario.rehearse(&config, seed, |mut member| async move {
            while let Some(change) = member.peers.next().await {
                if let Some(lease) = change.lease().filter(n_and_i::Lease::is_live) {
                    member.time.note(format!("sees {lease}"));
                }
            }
        });
        println!("SEED={seed}\n{}", rehearsal.trace);
        assert!(rehearsal.trace.contains("sees partitions") && rehearsal.trace.contains("is gone"));
        replay_gains_and_losses(&rehearsal.trace);
        for &(fault, count) in &rehearsal.faults {
            let lines = rehearsal.trace.matches(&format!("fault: {fault}")).count();
            assert_eq!(lines as u64, count, "{fault}");
        }
    }
}

/// Asserts that a worker's gains and losses add up to what its consumer sees, and to nothing
/// once the worker is gone.
fn replay_gains_and_losses(trace: &str) {
    let mut workers = BTreeMap::<&str, PartitionSet>::new();
    let parse = |list: &str| list.trim_end_matches(',').parse::<PartitionSet>().unwrap();
    for line in trace.lines() {
        let words: Vec<_> = line.split_whitespace().collect();
        let [_, "worker", worker, event @ ..] = &words[..] else { continue };
        let owned = workers.entry(worker.trim_end_matches(':')).or_default();
        match event {
            ["gains", "partitions", list, ..] => *owned = owned.union(&parse(list)),
            ["loses", "partitions", list, ..] => *owned = owned.difference(&parse(list)),
            ["sees", "partitions", list] => assert_eq!(*owned, parse(list), "{line}"),
            ["is", "gone"] => assert!(owned.is_empty(), "{line}"),
            _ => {}
        }
    }
}
