//! A plan with two fields named `suspects`.
//!
//! A `Placer` wrote the sample, by continuing the trial in `format-4` with a lower limit. Work fails
//! on one member, and another is late in following its new part. Each has a field of its own.

use std::num::NonZeroU32;
use std::time::Duration;

use n_and_i_core::partitions::placement::Placer;
use n_and_i_core::{Instant, WorkerId};

use super::Store;

const TABLE: &str = include_str!("../../../../stored/format-6/suspects-table.txt");
const NOTES: &str = include_str!("../../../../stored/format-6/suspects-notes.txt");
/// When the sample's plan was made, in microseconds.
const PLANNED_AT: u64 = 1_798_300_144_955_000;
/// The member that is neither failing nor late.
const PLANNER: WorkerId = WorkerId::from_u128(0x9a3e_5c7d_1b2f_4860_8d7c_6b5a_4938_2716);

const LATE: &str = "27d8b6f4a0c9413e95f1e2d3c4b5a697:1798300144955000";

/// Returns the failing member's record, which has the time of the latest plan.
fn failing(planned_at: u64) -> String {
    format!("4f1c2a9be07d4356a1b8c3d2e5f60718:1798300120700802:2:{planned_at}:15:8:0:3:0")
}

/// Returns the value of each field `suspects` in the plan.
fn suspects(store: &mut Store) -> Vec<String> {
    let body = store.view().plan_body;
    body.split('&').filter_map(|field| field.strip_prefix("suspects=")).map(str::to_owned).collect()
}

/// Runs a new worker with the current code until it has stored one plan.
fn plan_once(store: &mut Store) {
    let before = store.view();
    let mut placer = Placer::new(PLANNER, before.terms, None, NonZeroU32::new(1))
        .with_max_partitions(NonZeroU32::new(5).unwrap());
    for second in 0..60 {
        let now = Instant::from_elapsed(Duration::from_secs(second));
        placer.handle_renewal(now, &store.renew(1, 1000 + second), false);
        while let Some(request) = placer.poll_request(now) {
            placer.handle_reply(now, store.answer(&request));
            if store.view().plan_body != before.plan_body {
                return;
            }
        }
    }
    panic!("the worker must have planned");
}

#[test]
fn both_kinds_of_suspect_are_kept_and_written_into_one_field() {
    let mut store = Store::open(TABLE, NOTES, PLANNED_AT);
    assert_eq!(suspects(&mut store), [LATE.to_owned(), failing(PLANNED_AT)]);

    // The first plan starts from the stored text, and the second from the current one.
    for at in [PLANNED_AT + 100_000, PLANNED_AT + 200_000] {
        store = Store::open(TABLE, &store.notes.to_string(), at);
        plan_once(&mut store);
        assert_eq!(suspects(&mut store), [format!("{LATE};{}", failing(at))]);
    }
}
