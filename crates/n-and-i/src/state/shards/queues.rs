//! Chooses the queue in which a background save waits for its turn.
//!
//! If all partitions saved at once, they would queue up in the storage instead, and the final saves
//! of a shutdown would have to wait behind them.

use std::time::Duration;

use crate::state::turn_queue::TurnQueue;

/// The queues of one `Shards`.
///
/// Retries must take turns too, because an outage fails the saves of all partitions at once. They
/// have queues of their own, so that they delay no first attempt.
#[derive(Default)]
pub(super) struct SaveQueues {
    pub(super) first_attempts: TurnQueue,
    retries: TurnQueue,
    /// The partitions whose retries keep hanging or failing slowly. Among the other retries, they
    /// would delay that of a healthy partition.
    slow_retries: TurnQueue,
}

impl SaveQueues {
    /// Returns the queue for a partition whose failed retries have taken `retry_time` in total
    /// since its last successful save.
    ///
    /// The time counts, and not whether a save has timed out, because a save that fails slowly
    /// delays the others too.
    pub(super) fn for_retry(&self, retry_time: Duration, interval: Duration) -> &TurnQueue {
        if retry_time > interval { &self.slow_retries } else { &self.retries }
    }
}
