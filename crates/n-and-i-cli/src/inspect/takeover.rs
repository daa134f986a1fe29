//! Calculates how long new workers must wait before they can replace a group with different
//! parameters, once that group's workers are gone.
//!
//! The wait follows from rule 10 of each protocol in `docs/internals`. It is there for safety, so
//! nothing shortens it. But if the old group had a long interval, the wait looks like a hang, so
//! `inspect` tells the user how long it can take.

use std::time::Duration;

use n_and_i::Terms;

const USUAL_INTERVAL: Duration = Duration::from_secs(5);
/// `inspect` adds a note for any interval longer than this. Workers log a warning at the same
/// threshold.
const LONGEST_USUAL_INTERVAL: Duration = Duration::from_mins(1);
const WAY_OUT: &str = "See \"Ending a long wait\" in docs/operations/reconfiguring.md";

/// Returns the longest time, in seconds, until workers with the `new` terms own tasks. The time is
/// measured from the last request of the `old` group, or from the start of the new workers if that
/// is later.
pub(super) fn longest_wait_seconds(old: Terms, new: Terms) -> u64 {
    let old_interval = old.interval_millis();
    let new_interval = new.interval_millis();
    let longer = old_interval.max(new_interval);
    let for_old_group = match (old.partitions(), new.partitions()) {
        // The new workers wait for the length of a lease, plus a margin for clock drift. If the old
        // group's key expires just before that wait ends, they cannot tell the expiry from data
        // loss, and wait for the same time again.
        (_, Some(_)) => 2 * (2 * longer + longer / 32),
        // Redis keeps the old group's key for three intervals if that group had pairs, and for up
        // to seven if it had a lease table. New workers with pairs wait until the key has been
        // absent for one more interval. They then wait for two further intervals, plus a margin for
        // clock drift.
        (None, None) => (3 + 1 + 2) * old_interval + old_interval / 8,
        (Some(_), None) => (7 + 1 + 2) * old_interval + old_interval / 8,
    };
    // Add a few of the new workers' own intervals, because they notice the end of each wait above
    // only with their next request. Workers with pairs must then also agree on the size of their
    // group.
    let new_intervals = if new.partitions().is_some() { 2 } else { 5 };
    (for_old_group + new_intervals * new_interval).div_ceil(1_000)
}

/// Returns the part of a remedy that tells the user how long the new workers will have to wait.
pub(super) fn describe_wait(old: Terms, new: Terms) -> String {
    let seconds = longest_wait_seconds(old, new);
    format!(
        "Once the group's last worker is gone, workers with {new} take over within {seconds} s. \
         Restarting them can begin that wait again. {WAY_OUT}"
    )
}

/// Returns a note on the wait if the group's interval is so long that the user will probably want
/// to shorten it.
///
/// The note is shown even if no worker has been refused yet, because a finding about refused
/// workers would come too late. There may also be no such finding at all: the store does not record
/// a refused worker that uses pairs while the group uses partitions, or the other way round.
pub(super) fn long_interval_note(terms: Terms) -> Option<String> {
    if Duration::from_millis(terms.interval_millis()) <= LONGEST_USUAL_INTERVAL {
        return None;
    }
    let [with_partitions, with_pairs] = [Some(1), None]
        .map(|partitions| longest_wait_seconds(terms, Terms::new(USUAL_INTERVAL, partitions)));
    Some(format!(
        "the interval is very long. Once the group's last worker is gone, workers with an interval of \
         {USUAL_INTERVAL:?} wait up to {with_partitions} s with partitions, or {with_pairs} s with pairs. {WAY_OUT}"
    ))
}
