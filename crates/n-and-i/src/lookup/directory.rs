//! The [`Schedule`] and the [`Owners`] behind a lock, with the clock and the wake-ups.

use std::future::poll_fn;
use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use event_listener::Event;
use n_and_i_core::Instant;
use n_and_i_core::partitions::{Renewed, ViewVersion};
use n_and_i_core::placement::Note;

use super::error::LookupError;
use super::owners::{Owners, Peer};
use super::schedule::{MAX_WAIT, Schedule, Ticket};
use crate::config::Group;
use crate::runtime::{Time, first_of, poll_while};

/// What lookups share with the side loop.
pub(crate) struct Directory {
    pub(super) group: Group,
    pub(super) time: Time,
    state: Mutex<State>,
    /// Wakes the side loop.
    pub(super) requested: Event,
    /// Wakes callers.
    pub(super) refreshed: Event,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) schedule: Schedule,
    pub(super) owners: Owners,
    /// The local worker's note in the latest view, until the next renewal.
    pub(super) own_note: Option<(ViewVersion, Note)>,
    /// The error of the latest refresh, if it failed.
    pub(super) error: Option<LookupError>,
    /// Why there will be no more refreshes.
    pub(super) closed: Option<LookupError>,
}

/// A cached answer, and the refresh that the caller should wait for before it settles for that answer.
pub(crate) struct Cached {
    pub(crate) owner: Result<Option<Peer>, LookupError>,
    pub(crate) pending: Option<Ticket>,
}

impl Directory {
    pub(crate) fn new(group: Group, time: Time) -> Arc<Self> {
        let state =
            Mutex::new(State { schedule: Schedule::new(group.interval()), ..State::default() });
        Arc::new(Self { group, time, state, requested: Event::new(), refreshed: Event::new() })
    }

    /// Reads the cache. `partition` is the key's partition by the configured count, and `rehash` computes it for
    /// another count.
    pub(crate) fn cached(
        &self,
        now: Instant,
        mut partition: i32,
        rehash: impl Fn(i32) -> i32,
    ) -> Cached {
        let (mut hashed_for, mut state) = (self.group.partitions(), self.lock());
        while let Some(count) =
            state.owners.partition_count().filter(|&count| Some(count) != hashed_for)
        {
            drop(state);
            (hashed_for, partition) = (Some(count), rehash(count));
            state = self.lock();
        }
        let invalid = || {
            (partition < 0 || Some(partition) >= hashed_for)
                .then_some(LookupError::NoPartition { partition })
        };
        if let Some(error) = state.closed.clone().or_else(invalid) {
            return Cached { owner: Err(error), pending: None };
        }
        let owner = if state.schedule.has_view() {
            Ok(state.owners.get(partition).cloned())
        } else {
            Err(state.error.clone().unwrap_or(LookupError::Timeout))
        };
        let has_owner = matches!(owner, Ok(Some(_)));
        Cached {
            owner,
            pending: self.input(state, |schedule| schedule.handle_lookup(now, has_owner)),
        }
    }

    /// Waits for a refresh that starts after this call.
    pub(crate) async fn refresh(&self) -> Result<(), LookupError> {
        let ticket = self.input(self.lock(), Schedule::handle_miss);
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

    pub(crate) fn handle_first_use(&self) {
        self.input(self.lock(), Schedule::handle_first_use);
    }

    /// Returns the worker's stored note, if a view has shown it since the previous renewal and is still current.
    pub(crate) fn handle_renewal(&self, now: Instant, renewed: &Renewed) -> Option<Note> {
        let mut state = self.lock();
        let own_note = state.own_note.take();
        self.input(state, |schedule| schedule.handle_renewal(now, renewed.version));
        let (version, note) = own_note?;
        (renewed.version == Some(version) && renewed.note != 0).then_some(note)
    }

    /// Ends the side loop, and fails all lookups from now on. Keeps the first error.
    pub(crate) fn close(&self, error: LookupError) {
        self.lock().closed.get_or_insert(error);
        self.requested.notify(1);
        self.refreshed.notify(usize::MAX);
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outcome(&self, ticket: Ticket) -> Option<Result<(), LookupError>> {
        let state = self.lock();
        let result = || state.closed.as_ref().or(state.error.as_ref()).cloned().map_or(Ok(()), Err);
        (state.closed.is_some() || state.schedule.has_ended(ticket)).then(result)
    }

    /// Runs `input` on the schedule and unlocks. Wakes the side loop if there is a new request to send.
    fn input<T>(
        &self,
        mut state: MutexGuard<'_, State>,
        input: impl FnOnce(&mut Schedule) -> T,
    ) -> T {
        let before = state.schedule.must_refresh();
        let output = input(&mut state.schedule);
        let has_grown = state.schedule.must_refresh() && !before;
        drop(state);
        if has_grown {
            self.requested.notify(1);
        }
        output
    }
}

/// Closes a directory when dropped. The callers hold one and the side loop another, so each notices the other's end.
pub(crate) struct OpenDirectory(pub(crate) Arc<Directory>);

impl Deref for OpenDirectory {
    type Target = Directory;

    fn deref(&self) -> &Directory {
        &self.0
    }
}

impl Drop for OpenDirectory {
    fn drop(&mut self) {
        self.close(LookupError::Stopped);
    }
}
