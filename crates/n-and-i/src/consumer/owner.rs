//! Tells a request handler whether to serve a key or to forward it.

use std::fmt;
use std::sync::Arc;

use super::handle::Handle;
use crate::config::Key;
use crate::lookup::{LookupError, Peer};
use crate::mailbox::{Mailbox, Route};
use crate::ownership::Load;

/// The owner of a key, from [`Handle::owner_of`].
#[derive(Debug)]
pub enum Owner {
    /// This worker has a live lease on the key. Hold the permit while you serve the request.
    Local(Permit),
    /// Another worker owned the key recently. This is a hint, so the receiver must look the key up too.
    Remote(Peer),
    /// The key is between two owners. [Refresh](Handle::refresh_owners) and retry.
    Unassigned,
}

impl Handle {
    /// Returns the owner of a key or an integer id. Cancel safe.
    ///
    /// It reads the worker's lease and a cache, without a request or an allocation. If the cache is empty or older
    /// than two intervals, it first waits up to a second for the registry, unless the registry is known to be down.
    /// Lookups keep working for 30 seconds after the worker has stopped, so that its last requests find the successor.
    ///
    /// ```
    /// use n_and_i::{Handle, LookupError, Owner};
    ///
    /// # async fn serve(key: &str, token: i64) -> String { key.into() }
    /// # async fn forward(address: &str, key: &str) -> Option<String> { None }
    /// async fn route(handle: &Handle, key: &str) -> Result<Option<String>, LookupError> {
    ///     for _attempt in 0..20 {
    ///         match handle.owner_of(key).await? {
    ///             Owner::Local(permit) => return Ok(Some(serve(key, permit.token()).await)),
    ///             Owner::Remote(peer) => {
    ///                 if let Some(address) = peer.address()
    ///                     && let Some(response) = forward(address, key).await
    ///                 {
    ///                     return Ok(Some(response));
    ///                 }
    ///             }
    ///             Owner::Unassigned => {}
    ///         }
    ///         handle.refresh_owners().await.ok();
    ///     }
    ///     Ok(None)
    /// }
    /// ```
    ///
    /// # Errors
    /// See [`LookupError`]. Once the cache is filled, a registry outage causes no error.
    #[doc(alias = "lookup", alias = "route")]
    pub async fn owner_of<Kind>(
        &self,
        key: &(impl Key<Kind> + ?Sized),
    ) -> Result<Owner, LookupError> {
        let mailbox = &self.mailbox;
        let partition = key.partition_among(mailbox.group.partitions().ok_or(LookupError::Pairs)?);
        let mut may_wait = true;
        loop {
            let now = mailbox.time.now();
            let directory = match mailbox.route(now, partition) {
                Route::Local(slot) => {
                    return Ok(Owner::Local(Permit {
                        mailbox: Arc::clone(mailbox),
                        partition,
                        slot,
                    }));
                }
                Route::Elsewhere(directory) => directory,
            };
            let cached = directory.cached(now, partition, |count| key.partition_among(count));
            let Some(ticket) = cached.pending.filter(|_| may_wait) else {
                return Ok(cached.owner?.map_or(Owner::Unassigned, Owner::Remote));
            };
            directory.wait_for(ticket).await;
            may_wait = false;
        }
    }

    /// Waits until the cached owners are at least as recent as this call, for at most a second. Call it after a
    /// miss, or at startup to fill the cache. Cancel safe.
    ///
    /// Concurrent calls share one refresh. Refreshes are rate-limited, so a retry loop needs no sleep of its own.
    ///
    /// # Errors
    /// If the registry fails or is too slow. The cache stays usable, so a retry loop can ignore the error.
    pub async fn refresh_owners(&self) -> Result<(), LookupError> {
        self.mailbox.group.partitions().ok_or(LookupError::Pairs)?;
        self.mailbox.open_directory().refresh().await
    }
}

/// The right to serve one request for a key. While you hold it, a rebalance or a graceful shutdown waits for you.
///
/// A permit expires when the worker cannot renew its lease, and at the latest one
/// [drain timeout](crate::Config::with_time_to_finish) after the worker's assignment has changed. The library cannot
/// cancel your handler, so check [`may_finish`](Permit::may_finish) or pass the [token](Permit::token) on.
///
/// It excludes other workers, but not other requests or tasks of this worker.
#[must_use = "the partition may move as soon as the permit is dropped"]
#[doc(alias = "guard")]
pub struct Permit {
    mailbox: Arc<Mailbox>,
    partition: i32,
    slot: usize,
}

impl Permit {
    /// Returns the key's partition.
    pub fn partition(&self) -> i32 {
        self.partition
    }

    /// Returns the fencing token. While a partition task runs, this is [its token](crate::Partition::token), so
    /// that a request does not fence off the worker's own task.
    #[doc(alias = "fencing_token")]
    pub fn token(&self) -> i64 {
        let granted = self.mailbox.lease_of_permit(self.slot).token();
        // Never borrow the greater token of a later grant: another worker may have come in between.
        self.mailbox.token_of_task(self.partition).map_or(granted, |token| token.min(granted))
    }

    /// Adds to the load of the key's partition, like [`Partition::record_load`](crate::Partition::record_load).
    pub fn record_load(&self, load: impl Load) {
        self.mailbox.loads.record(self.partition, load);
    }

    /// Returns whether the permit still excludes other workers. Check it immediately before a side effect.
    pub fn may_finish(&self) -> bool {
        self.mailbox.lease_of_permit(self.slot).may_finish()
    }

    /// Completes when the permit expires. Put it first in a `biased` `select!` to cancel a slow handler.
    pub async fn expired(&self) {
        self.mailbox.lease_of_permit(self.slot).drain_window().closed().await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.mailbox.return_permit(self.slot);
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit").field("partition", &self.partition).finish_non_exhaustive()
    }
}
