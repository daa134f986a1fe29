//! Recognizes, at a group's old location, that the group is moving or has moved.
//!
//! New workers that are configured with `moved_from` also join a *guard* group at the old location.
//! The guard has one partition, and its interval is 1 ms longer than the workers' own. These
//! parameters (its *terms*) conflict with those of the old group, so the store refuses the guard
//! while the old workers are running. Once the guard has taken over, the store refuses the old
//! workers.

use std::fmt;

use n_and_i::Terms;
use serde::Serialize;

/// The phase of a move, and how many workers of the new location take part.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(tag = "phase", rename_all = "kebab-case")]
pub(super) enum Move {
    Waiting {
        workers: usize,
    },
    Guarding {
        workers: usize,
        /// Whether old workers are still trying to join. If so, a finding reports them.
        #[serde(skip)]
        refuses_old_workers: bool,
    },
}

/// Returns whether `terms` look like those of a guard. `others` are the terms of other workers that
/// compete for the same group name.
///
/// The store does not mark guards, so they can only be recognized by their terms: one partition,
/// and an interval that is 1 ms longer than one of the `others`. A move may also change the
/// interval, so an interval of 1 ms more than any multiple of 10 ms is accepted too.
pub(super) fn is_guard(terms: Terms, others: &[Terms]) -> bool {
    let base = terms.interval_millis().saturating_sub(1);
    let is_round = base > 0 && base.is_multiple_of(10);
    terms.partitions() == Some(1)
        && (is_round || others.iter().any(|other| other.interval_millis() == base))
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (workers, activity) = match *self {
            Self::Waiting { workers } => (workers, "waiting for the workers here to stop"),
            Self::Guarding { workers, refuses_old_workers: true } => (
                workers,
                "keeping old workers out; stop the old workers before you remove moved-from",
            ),
            // An old worker that is frozen or cut off is invisible to the store, so the user must
            // still check that all of them have exited.
            Self::Guarding { workers, refuses_old_workers: false } => (
                workers,
                "keeping old workers out; once every old worker has exited, deploy without moved-from",
            ),
        };
        let subject = if workers == 1 { "worker is" } else { "workers are" };
        write!(f, "{workers} new {subject} {activity}")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_store_migration_is_recognized_by_one_partition_and_an_interval_1_ms_longer() {
        let terms = |millis, partitions| Terms::new(Duration::from_millis(millis), partitions);
        assert!(is_guard(terms(5001, Some(1)), &[]));
        assert!(is_guard(terms(334, Some(1)), &[terms(333, None)]));
        for (millis, partitions) in
            [(5000, Some(1)), (5001, Some(2)), (5001, None), (1, Some(1)), (334, Some(1))]
        {
            assert!(!is_guard(terms(millis, partitions), &[terms(5000, Some(12))]), "{millis}");
        }
    }
}
