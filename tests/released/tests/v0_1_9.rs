//! Current planners and those of `a8f72b1e` read each other's suspects.
//!
//! A `Placer` of that release wrote the sample, by continuing the trial in `format-4` with a lower
//! limit. Work fails on one member, and another is late in following its new part. So the plan has
//! two fields named `suspects`.

use std::num::NonZeroU32;
use std::time::Duration;

use n_and_i::partitions::{Answer, Notes, Request, Says, Table, View, ViewReply, ViewRequest};
use n_and_i::placement::Placer;
use n_and_i::{Instant, ServerTime, WorkerId};

const TABLE: &str = include_str!("../format-6/suspects-table.txt");
const NOTES: &str = include_str!("../format-6/suspects-notes.txt");
/// When the sample's plan was made, in microseconds.
const PLANNED_AT: u64 = 1_798_300_144_955_000;
/// The member that is neither failing nor late.
const PLANNER: WorkerId = WorkerId::from_u128(0x9a3e5c7d1b2f48608d7c6b5a49382716);

const LATE: &str = "27d8b6f4a0c9413e95f1e2d3c4b5a697:1798300144955000";

/// Returns the failing member's record, which has the time of the latest plan.
fn failing(planned_at: u64) -> String {
    format!("4f1c2a9be07d4356a1b8c3d2e5f60718:1798300120700802:2:{planned_at}:15:8:0:3:0")
}

fn view(notes: &mut Notes) -> View {
    let table = TABLE.parse().unwrap();
    let reply = notes.answer(Some(&table), &ViewRequest::Read, ServerTime::from_micros(PLANNED_AT));
    let ViewReply::View(view) = reply else { panic!("{reply:?}") };
    *view
}

/// Returns the value of each field `suspects` in the plan.
fn suspects(notes: &mut Notes) -> Vec<String> {
    let body = view(notes).plan_body;
    body.split('&').filter_map(|field| field.strip_prefix("suspects=")).map(str::to_owned).collect()
}

/// Lets the current code plan, while the store's clock stands still at `micros`.
fn plan_at(notes: &mut Notes, micros: u64) {
    let at = ServerTime::from_micros(micros);
    let before = view(notes);
    let mut table = Some(TABLE.parse().unwrap());
    let mut placer = Placer::new(PLANNER, before.terms, None, NonZeroU32::new(1))
        .with_max_partitions(NonZeroU32::new(5).unwrap());
    let mut renewal = Request::new(PLANNER, Says::Stays);
    renewal.era = Some(before.era);
    renewal.revision = 1;
    renewal.planned = Some(before.workers[1].partitions.clone());
    for second in 0..60 {
        renewal.number = 1000 + second;
        let mut answer = Table::answer(&mut table, before.terms, &renewal, at, Some(0));
        notes.annotate(table.as_ref(), PLANNER, &mut answer);
        let Answer::Renewed(renewed) = answer else { panic!("{answer:?}") };
        let now = Instant::from_elapsed(Duration::from_secs(second));
        placer.handle_renewal(now, &renewed, false);
        while let Some(request) = placer.poll_request(now) {
            placer.handle_reply(now, notes.answer(table.as_ref(), &request, at));
            if view(notes).plan_body != before.plan_body {
                return;
            }
        }
    }
    panic!("the worker has not planned");
}

/// A released planner reads only the first field `suspects`, and takes both kinds of item from it.
#[test]
fn both_kinds_of_suspect_are_kept_and_written_where_a_released_planner_reads_them() {
    let mut notes = NOTES.parse().unwrap();
    assert_eq!(suspects(&mut notes), [LATE.to_owned(), failing(PLANNED_AT)]);

    // The first plan starts from the released text, and the second from the current one.
    for at in [PLANNED_AT + 100_000, PLANNED_AT + 200_000] {
        plan_at(&mut notes, at);
        assert_eq!(suspects(&mut notes), [format!("{LATE};{}", failing(at))]);
    }
}
