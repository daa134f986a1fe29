//! How long refused workers wait for a group with other parameters, once its workers are gone.
//!
//! The wait is rule 10 of each protocol in `docs/internals`. It is safe, so nothing shortens it,
//! but after a long interval it looks like a hang.

use std::time::Duration;

use n_and_i::Terms;

const USUAL_INTERVAL: Duration = Duration::from_secs(5);
/// Above this, workers warn too.
const LONGEST_USUAL_INTERVAL: Duration = Duration::from_mins(1);
const WAY_OUT: &str = "See \"Ending a long wait\" in docs/operations/reconfiguring.md";

/// Returns the most seconds until `new` workers own tasks. They count from the last request of the
/// `old` group, or from the start of the new workers if that is later.
pub(super) fn longest_wait_seconds(old: Terms, new: Terms) -> u64 {
    let old_interval = old.interval_millis();
    let new_interval = new.interval_millis();
    let longer = old_interval.max(new_interval);
    let for_old_group = match (old.partitions(), new.partitions()) {
        // A lease, plus the margin for drift. If the old key expires just before that wait ends,
        // the workers cannot tell that from data loss, and wait as long again.
        (_, Some(_)) => 2 * (2 * longer + longer / 32),
        // Redis keeps the key of pairs for three intervals, and a lease table for up to seven.
        // Workers with pairs wait until it has then stayed absent for one more. Then they wait for
        // two further intervals, plus the margin for drift.
        (None, None) => (3 + 1 + 2) * old_interval + old_interval / 8,
        (Some(_), None) => (7 + 1 + 2) * old_interval + old_interval / 8,
    };
    // The new workers notice each of those steps only at their next request. Those with pairs
    // must then also agree on their number.
    let new_intervals = if new.partitions().is_some() { 2 } else { 5 };
    (for_old_group + new_intervals * new_interval).div_ceil(1_000)
}

/// Returns the sentences on the wait for a remedy.
pub(super) fn describe_wait(old: Terms, new: Terms) -> String {
    let seconds = longest_wait_seconds(old, new);
    format!(
        "Once the group's last worker is gone, workers with {new} take over within {seconds} s. A restart begins \
         their wait again. {WAY_OUT}"
    )
}

/// Returns a note for a group whose interval is so long that its user will probably shorten it.
///
/// A finding would come too late or never: the store records no refused worker that shares in the
/// other way.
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
