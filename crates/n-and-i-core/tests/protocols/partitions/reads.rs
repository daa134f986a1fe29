//! What the cached owners of a large group cost the store, and that it recovers from every burst
//! (rules 19 and 20).
//!
//! Forty workers stand for a thousand: their reads together take longer than a lease lasts.

mod group;

use std::time::Duration;

use n_and_i_core_support::world::INTERVAL;

use group::{Group, Reads, WarmUp};

const WORKERS: u32 = 40;
const COST_PER_WORKER: Duration = Duration::from_millis(7);
/// What each listed worker costs Redis or PostgreSQL.
const REAL_COST: Duration = Duration::from_micros(15);

/// A name, and what happens to the group.
type Burst = (&'static str, fn(&mut Group));

const BURSTS: [Burst; 4] = [
    ("one is replaced", |group| group.replace(0..1)),
    ("a quarter is replaced", |group| group.replace(1..11)),
    ("one crashes", |group| group.crash(26)),
    ("the store stalls in a change", |group| {
        group.replace(27..28);
        group.stall(INTERVAL / 4);
    }),
];

#[test]
fn a_burst_of_whole_view_reads_starves_no_renewal_and_subsides() {
    let intervals = 26;
    survive_bursts(Reads::Whole, intervals);
}

#[test]
fn a_burst_of_incremental_view_reads_starves_no_renewal_and_subsides_soon() {
    let intervals = 4;
    survive_bursts(Reads::Changes, intervals);
}

#[test]
fn reads_after_replacing_one_worker_grow_linearly_with_the_group_size() {
    for workers in [40, 120] {
        let mut group = Group::settled(workers, Reads::Changes, REAL_COST, WarmUp::Together);
        group.replace(0..1);
        group.run(INTERVAL);
        group.assert_recovered();
        // The newcomer reads the view. Each worker reads itself and the newcomer a few times.
        assert!(group.tally.listed <= 8 * workers, "{workers} workers: {:?}", group.tally);
    }
}

#[test]
fn a_slow_first_read_does_not_postpone_the_next_one() {
    let mut group = Group::settled(100, Reads::Whole, REAL_COST, WarmUp::Together);
    group.replace(0..1);
    group.run(INTERVAL);
    group.assert_recovered();
}

#[test]
fn temporary_high_latency_does_not_postpone_later_view_reads() {
    // Among a hundred workers that start together, some have never timed a quick read.
    let groups =
        [(WORKERS, WarmUp::TwiceApart), (WORKERS, WarmUp::Together), (100, WarmUp::Together)];
    for (workers, warm_up) in groups {
        let mut group = Group::settled(workers, Reads::Changes, REAL_COST, warm_up);
        group.latency = Duration::from_millis(300);
        // After a restart, readers need whole views until the crashed worker's lease has expired.
        group.server += 1;
        group.crash(26);
        group.run(INTERVAL);
        group.latency = Duration::ZERO;
        group.run(2 * INTERVAL);
        group.assert_recovered();
    }
}

/// Checks that the group keeps its leases in each burst, and has recovered `intervals` later.
fn survive_bursts(reads: Reads, intervals: u32) {
    let mut group = Group::settled(WORKERS, reads, COST_PER_WORKER, WarmUp::TwiceApart);
    for (name, burst) in BURSTS {
        burst(&mut group);
        group.run(intervals * INTERVAL);
        group.assert_recovered();
        let tally = std::mem::take(&mut group.tally);
        println!("{name}: {tally:?}");
        assert_eq!((tally.expired_leases, tally.failed_views), (0, 0), "{name}: {tally:?}");
        assert!(tally.longest_renewal < INTERVAL / 2, "{name}: {tally:?}");
    }
}
