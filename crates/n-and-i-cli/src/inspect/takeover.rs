//! How long refused workers wait for a group with other parameters, once its workers are gone.
//!
//! The wait is rule 10 of each protocol in `docs/internals`. It is safe, so nothing shortens it, but
//! after a long interval it looks like a hang.

use n_and_i::Terms;

/// Returns the most seconds from the last request of the `old` group until `new` workers own tasks.
pub(super) fn longest_wait_seconds(old: Terms, new: Terms) -> u64 {
    let old_interval = old.interval_millis();
    let new_interval = new.interval_millis();
    let longer = old_interval.max(new_interval);
    let for_old_group = match (old.partitions(), new.partitions()) {
        // A lease, plus the margin for drift.
        (_, Some(_)) => 2 * longer + longer / 32,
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

/// Returns the sentence on the wait for a remedy.
pub(super) fn describe_wait(old: Terms, new: Terms) -> String {
    let seconds = longest_wait_seconds(old, new);
    format!(
        "Once the group's last worker is gone, the others take over within {seconds} s. To end a long wait \
         safely, see \"Ending a long wait\" in docs/operations/upgrading.md"
    )
}
