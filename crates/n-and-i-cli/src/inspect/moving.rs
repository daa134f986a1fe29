//! Recognizing a move at the group's old location.
//!
//! Workers with `moved_from` join a guard group there, with one partition and their own interval
//! plus 1 ms. The store refuses the guard while the old group runs, and refuses the old group
//! afterwards.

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
        /// Whether old workers still ask to join. A finding reports them.
        #[serde(skip)]
        refuses_old_workers: bool,
    },
}

/// Whether these are a guard's terms. `others` are the terms that compete for the same name.
///
/// The store has no marker for a guard, and a move may also change the interval. So 1 ms more than
/// any multiple of 10 ms counts too.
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
            Self::Guarding { workers, refuses_old_workers: true } => {
                (workers, "keeping old workers out; keep moved-from, and stop those workers first")
            }
            // The store cannot see an old worker that is frozen or cut off.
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
