//! Loads on demand.

use std::sync::{Arc, OnceLock};

use futures_channel::{mpsc, oneshot};

use crate::config::Key;

/// Makes this worker load its tasks now. Thread-safe and cheap to clone. See
/// [`TaskSource::reloader`](crate::TaskSource::reloader).
#[derive(Clone, Debug)]
pub struct Reloader {
    requests: mpsc::UnboundedSender<Request>,
    /// Set when `run_tasks` starts.
    pub(super) partition_count: Arc<OnceLock<i32>>,
}

#[derive(Debug)]
pub(super) struct Request {
    /// `None` stands for all owned partitions.
    pub(super) partition: Option<i32>,
    pub(super) reply: Option<oneshot::Sender<Result<(), ReloadError>>>,
}

impl Reloader {
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Request>) {
        let (requests, receiver) = mpsc::unbounded();
        (Self { requests, partition_count: Arc::default() }, receiver)
    }

    /// Loads the tasks of all partitions that this worker owns. Concurrent calls share a load. Cancel safe.
    ///
    /// Returns when a load that began after this call is applied: new tasks have run up to their first wait, and the
    /// runs of removed or changed tasks are no longer live. It does not wait for those runs to drain.
    ///
    /// # Errors
    /// If the load fails, or `run_tasks` has ended.
    pub async fn reload(&self) -> Result<(), ReloadError> {
        self.request(None).await
    }

    /// Like [`reload`](Reloader::reload), but loads only the partition of `key`.
    ///
    /// # Errors
    /// Also if this worker does not own that partition.
    pub async fn reload_key<Kind>(
        &self,
        key: &(impl Key<Kind> + ?Sized),
    ) -> Result<(), ReloadError> {
        let &count = self.partition_count.get().ok_or(ReloadError::NotOwned)?;
        self.request(Some(key.partition_among(count))).await
    }

    /// Requests the first load of a partition.
    pub(super) fn announce(&self, partition: i32) {
        self.requests.unbounded_send(Request { partition: Some(partition), reply: None }).ok();
    }

    async fn request(&self, partition: Option<i32>) -> Result<(), ReloadError> {
        let (reply, result) = oneshot::channel();
        // A failed send drops `reply`.
        self.requests.unbounded_send(Request { partition, reply: Some(reply) }).ok();
        result.await.unwrap_or(Err(ReloadError::Stopped))
    }
}

/// Why a [`Reloader`] applied no load.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReloadError {
    /// The loader failed, panicked or timed out. Running tasks continue, and the worker retries.
    #[error("loading tasks failed: {error}")]
    Failed {
        /// The description of the failure.
        error: String,
    },
    /// This worker does not own the key. Its owner sees the change at its next load.
    #[error("this worker does not own the key's partition")]
    NotOwned,
    /// `run_tasks` has ended, or the source was dropped.
    #[error("this worker no longer runs tasks")]
    Stopped,
}
