//! Takes a running worker out of service, and back in.

use n_and_i_core::partitions::{Worker, worker};

use super::handle::Handle;

impl Handle {
    /// Moves all partitions of this worker to the others, and takes no more until [`resume`](Handle::resume). Work
    /// drains as in a rebalance, and the worker keeps running.
    ///
    /// Returns at once. The [status](Handle::status) becomes [`Drained`](crate::WorkerState::Drained) when all work
    /// has ended.
    ///
    /// # Errors
    /// See [`DrainError`]. The check for the last worker uses the latest renewal. If the drain shows that no
    /// member is left, as when all drain at once, the worker resumes and logs a warning. A worker that has just
    /// crashed still counts as a member.
    #[doc(alias = "cordon")]
    pub fn drain(&self) -> Result<(), DrainError> {
        self.request_drain(false)
    }

    /// Like [`drain`](Handle::drain), but also drains the last worker, which pauses all work of the group.
    ///
    /// # Errors
    /// If the group has no lease table, or the worker is stopping.
    pub fn force_drain(&self) -> Result<(), DrainError> {
        self.request_drain(true)
    }

    /// Ends a drain, whether a handle or `n-and-i drain` started it. Does nothing if there is none.
    #[doc(alias = "uncordon")]
    pub fn resume(&self) {
        self.hub.with_worker(Worker::request_resume);
        self.hub.mailbox.notify_driver();
    }

    fn request_drain(&self, is_forced: bool) -> Result<(), DrainError> {
        if self.hub.mailbox.is_stopping() {
            return Err(DrainError::Stopped);
        }
        let result = self.hub.with_worker(|worker| worker.request_drain(is_forced));
        self.hub.mailbox.notify_driver();
        result.ok_or(DrainError::Unsupported)?.map_err(|error| match error {
            worker::DrainError::LastWorker => DrainError::LastWorker,
            _ => DrainError::Stopped,
        })
    }
}

/// Why a worker was not drained. Nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DrainError {
    /// No other member could take the partitions.
    #[error(
        "this is the group's last worker: start another, or use `force_drain` to pause all work"
    )]
    LastWorker,
    /// The group shares by pairs, or its registry keeps no leases.
    #[error(
        "the group has no lease table, must share by partitions on a registry that keeps leases"
    )]
    Unsupported,
    /// The worker is stopping or has stopped.
    #[error("the worker is stopping or has stopped")]
    Stopped,
}
