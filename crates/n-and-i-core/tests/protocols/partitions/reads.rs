//! What the cached owners of a large group cost the store, and that it recovers from every burst
//! (rule 19).
//!
//! Forty workers stand for a thousand: their reads together take longer than a lease lasts.

mod group;

use std::time::Duration;

use n_and_i_store_tests::world::INTERVAL;

use group::Group;

const WORKERS: u32 = 40;
const COST_PER_WORKER: Duration = Duration::from_millis(7);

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
fn costly_reads_of_the_whole_view_starve_no_renewal_and_end() {
    let mut group = Group::settled(WORKERS, COST_PER_WORKER);
    for (name, burst) in BURSTS {
        burst(&mut group);
        group.run(26 * INTERVAL);
        group.assert_recovered();
        let tally = std::mem::take(&mut group.tally);
        println!("{name}: {tally:?}");
        assert_eq!((tally.expired_leases, tally.failed_views), (0, 0), "{name}: {tally:?}");
        assert!(tally.longest_renewal < INTERVAL / 2, "{name}: {tally:?}");
    }
}
