//! The hub's part in owner lookups: permits, the cache, and waiting for a refresh.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::MutexGuard;
use std::time::Duration;

use n_and_i_core::Instant;
use n_and_i_core::partitions::worker::{Directory, Hold, MAX_WAIT, Peer, Ticket};

use super::{Hub, State};
use crate::registry::LookupError;
use crate::runtime::{first_of, poll_while};

/// How long a refresh takes to fail when there can be none.
const CLOSED_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Lookups {
    /// The error of the latest refresh, if it failed.
    pub(crate) error: Option<LookupError>,
    /// Why there will be no more refreshes.
    closed: Option<LookupError>,
}

/// A cached answer, and the refresh that the caller should wait for before it settles for that answer.
pub(crate) struct Cached {
    pub(crate) owner: Result<Option<Peer>, LookupError>,
    pub(crate) pending: Option<Ticket>,
}

impl Hub {
    /// Returns a hold and its fencing token, if the worker's live lease covers the partition.
    pub(crate) fn begin_request(&self, now: Instant, partition: i32) -> Option<(Hold, i64)> {
        let mut state = self.lock();
        // The core may own more than is published, as while the worker waits for a move.
        let lease = state.lease.as_ref().filter(|lease| now < lease.ends());
        let token = lease.filter(|lease| lease.tasks().contains_partition(partition))?.token();
        let hold = state.worker.as_mut()?.begin_hold(now, partition.try_into().ok()?)?;
        let work = state.work_on(partition);
        self.ask_directory(state, Directory::handle_first_use).ok();
        // A request must not fence off the worker's own work. But never borrow the greater token of a later grant:
        // another worker may have come in between.
        Some((hold, work.token().map_or(token, |of_work| of_work.min(token))))
    }

    /// Reads the cache. `partition` is the key's partition by the configured count, and `rehash` computes it for
    /// another count.
    pub(crate) fn cached_owner(
        &self,
        now: Instant,
        mut partition: i32,
        rehash: impl Fn(i32) -> i32,
    ) -> Cached {
        let (mut hashed_for, mut state) = (self.group.partitions(), self.lock());
        while let Some(count) = state.partition_count().filter(|&count| Some(count) != hashed_for) {
            drop(state);
            (hashed_for, partition) = (Some(count), rehash(count));
            state = self.lock();
        }
        let is_valid = partition >= 0 && Some(partition) < hashed_for;
        if !is_valid && state.lookups.closed.is_none() {
            return Cached { owner: Err(LookupError::NoPartition { partition }), pending: None };
        }
        let has_view = state.worker.as_mut().is_some_and(|worker| worker.directory().has_view());
        let error =
            (!has_view).then(|| state.lookups.error.clone().unwrap_or(LookupError::Timeout));
        match self
            .ask_directory(state, |directory| directory.look_up(now, partition.unsigned_abs()))
        {
            Ok((owner, pending)) => Cached { owner: error.map_or(Ok(owner), Err), pending },
            Err(error) => Cached { owner: Err(error), pending: None },
        }
    }

    /// Waits for a refresh that starts after this call.
    pub(crate) async fn refresh_owners(&self) -> Result<(), LookupError> {
        let ticket = self.ask_directory(self.lock(), Directory::handle_miss);
        if ticket.is_err() {
            // Retry loops rely on this call to wait.
            self.time.sleep_for(CLOSED_PAUSE).await;
        }
        let ticket = ticket?;
        self.wait_for(ticket).await;
        self.outcome(ticket).unwrap_or(Err(LookupError::Timeout))
    }

    /// Waits until a refresh has ended, for at most [`MAX_WAIT`].
    pub(crate) async fn wait_for(&self, ticket: Ticket) {
        let (deadline, mut listener) = (self.time.now().saturating_add(MAX_WAIT), None);
        let is_pending = || self.outcome(ticket).is_none();
        let ended = poll_fn(|cx| poll_while(cx, &self.refreshed, &mut listener, is_pending));
        first_of(pin!(ended), pin!(self.time.clone().sleep_until(deadline))).await;
    }

    /// Fails all lookups from now on. Keeps the first error.
    pub(crate) fn close_lookups(&self, error: LookupError) {
        self.lock().lookups.closed.get_or_insert(error);
        self.refreshed.notify(usize::MAX);
    }

    fn outcome(&self, ticket: Ticket) -> Option<Result<(), LookupError>> {
        let mut state = self.lock();
        if let Some(error) = &state.lookups.closed {
            return Some(Err(error.clone()));
        }
        let has_ended = state.worker.as_mut()?.directory().has_ended(ticket);
        has_ended.then(|| state.lookups.error.clone().map_or(Ok(()), Err))
    }

    /// Runs `input` on the cache and unlocks. Wakes the driver if there is a new request to send.
    fn ask_directory<T>(
        &self,
        mut state: MutexGuard<'_, State>,
        input: impl FnOnce(&mut Directory) -> T,
    ) -> Result<T, LookupError> {
        if let Some(error) = &state.lookups.closed {
            return Err(error.clone());
        }
        let directory = state.worker.as_mut().ok_or(LookupError::Pairs)?.directory();
        let before = directory.must_refresh();
        let output = input(directory);
        let has_grown = directory.must_refresh() && !before;
        drop(state);
        if has_grown {
            self.mailbox.notify_driver();
        }
        Ok(output)
    }
}

impl State {
    /// Returns the partition count of the running group, which may differ from the configured count.
    fn partition_count(&mut self) -> Option<i32> {
        self.worker.as_mut()?.directory().partition_count()?.try_into().ok()
    }
}
