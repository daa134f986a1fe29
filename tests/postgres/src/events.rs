//! Compares events with the manual's reference.

use n_and_i_test_support::Event;

const REFERENCE: &str = include_str!("../../../docs/reference/events-and-metrics.md");

/// Asserts that the event has the target, the level and the fields that the reference gives it.
#[track_caller]
pub(crate) fn assert_documented(event: &Event) {
    let start = format!("| {} | `{}` |", event.level.as_str().to_lowercase(), event.message);
    let row = REFERENCE.lines().find_map(|line| line.strip_prefix(&start));
    let (fields, _) = row.and_then(|row| row.split_once('|')).expect(&start);
    let mut fields: Vec<_> = fields.split('`').skip(1).step_by(2).collect();
    fields.sort_unstable();
    assert_eq!((event.target, event.fields.keys().copied().collect()), ("n_and_i", fields));
}
