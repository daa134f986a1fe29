//! The rules for one key of a `KeyedState`, as a pure state machine. They let many updates share
//! one save, and answer no update before it is stored.
//!
//! A key has up to three values, each derived from the one before:
//!
//! | value | who sees it | its callers are answered |
//! |---|---|---|
//! | *stored*: confirmed by the storage | reads and watchers | at once |
//! | *saving*: in the save that is running | updates | when that save ends |
//! | *queued*: the updates since that save began | updates | when the next save ends |
//!
//! At most one *job* runs for a key: a load, a save, or the backoff after a failure. The entry only
//! asks for jobs, and the async task that serves the key's partition runs them. When a job fails,
//! all three values are discarded, because the storage may hold something else by now.
//!
//! An *edit* is the run of an update's closure. It happens outside of any lock, between
//! [`KeyEntry::begin_edit`] and [`KeyEntry::end_edit`]. Other updates of the key wait for their
//! turn meanwhile.

#[cfg(test)]
mod tests;

use std::mem;
use std::time::Duration;

use super::error::StateError;

/// The pause after a failed load or save. It doubles with each further failure, up to
/// `MAX_BACKOFF`.
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The state of one key. A `Caller` stands for a call that waits, such as the channel for its
/// answer. Cloning a `Value` must be cheap.
pub(super) struct KeyEntry<Value, Version, Caller> {
    stored: Option<(Value, Version)>,
    /// How many calls and watchers need the key in memory.
    users: u32,
    /// The number of failed jobs since the last successful save, which sets the backoff. A load
    /// does not reset it, because a storage that refuses every save may well answer the load in
    /// between.
    failures: u32,
    /// Absent while nothing happens, which keeps an idle key small.
    activity: Option<Box<Activity<Value, Caller>>>,
}

/// The part of a key's state that exists only while a job, an edit or a caller is pending.
struct Activity<Value, Caller> {
    phase: JobPhase,
    edit: Edit,
    /// The callers that wait for the load, or for their turn to edit.
    blocked: Vec<Caller>,
    /// The updates in the save that is running.
    saving: Option<SaveBatch<Value, Caller>>,
    /// The updates for the next save.
    queued: Option<SaveBatch<Value, Caller>>,
}

/// How far the key's one job has come.
#[derive(Clone, Copy, PartialEq)]
enum JobPhase {
    NoJob,
    /// A job is due, and the task that runs the jobs has been told to call `start_job`.
    Scheduled,
    Running,
}

/// Whether an update's closure is running on the key.
enum Edit {
    None,
    /// A closure is running, so other updates must wait.
    Open,
    /// A closure is running on a value that has been discarded since, as after a failed save. Its
    /// change will be dropped, and its caller gets this error.
    Void(StateError),
}

/// Updates that share a save.
struct SaveBatch<Value, Caller> {
    /// The value after the last of these updates.
    value: Value,
    callers: Vec<Caller>,
}

/// The I/O to perform for a key. `Save` replaces `previous`, which is stored as version `from`,
/// with `value`. `Backoff` only sleeps, to delay the load after a failure.
#[derive(PartialEq, Debug)]
pub(super) enum Job<Value, Version> {
    Load,
    Save { value: Value, previous: Value, from: Version },
    Backoff(Duration),
}

/// How a [`Job`] has ended. `Saved` has the value's new version.
pub(super) enum JobOutcome<Value, Version> {
    Loaded(Value, Version),
    Saved(Version),
    Failed(StateError),
    BackedOff,
}

/// The outputs that must wait until the entry's lock is released. Answers wake tasks, and discarded
/// values have destructors. Both can run the user's code, which may be slow or use the key again.
pub(super) struct Effects<Value, Version, Caller> {
    pub(super) answers: Vec<(Caller, Result<(), StateError>)>,
    /// Never read. They are kept here only to be dropped after the lock.
    discarded: Vec<(Option<Value>, Option<Version>)>,
}

impl<Value: Clone, Version: Clone, Caller> KeyEntry<Value, Version, Caller> {
    pub(super) fn new() -> Self {
        Self { stored: None, users: 0, failures: 0, activity: None }
    }

    /// Returns the value that reads may see, unless it must be loaded first.
    pub(super) fn stored(&self) -> Option<&Value> {
        self.stored.as_ref().map(|(value, _)| value)
    }

    /// Returns whether the entry may be dropped, because nobody uses it and nothing is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.users == 0 && self.activity.is_none()
    }

    pub(super) fn is_saving(&self) -> bool {
        self.activity.as_ref().is_some_and(|activity| activity.saving.is_some())
    }

    /// Counts a call or a watcher that needs the key in memory. If the key has no value, `schedule`
    /// then asks for a load.
    pub(super) fn add_user(&mut self) {
        self.users += 1;
    }

    pub(super) fn remove_user(&mut self) {
        self.users -= 1;
    }

    /// Makes `caller` wait for the load, or for its turn to edit. It is answered with `Ok` when it
    /// should try again, or with an error if the load fails.
    pub(super) fn block(&mut self, caller: Caller) {
        self.activity().blocked.push(caller);
    }

    /// Starts an edit, and returns the newest value, which may not be stored yet. Returns `None` if
    /// the key is not loaded or another edit is open. The caller must then [wait](Self::block).
    pub(super) fn begin_edit(&mut self) -> Option<Value> {
        let stored = self.stored()?.clone();
        let activity = self.activity();
        if !matches!(activity.edit, Edit::None) {
            return None;
        }
        activity.edit = Edit::Open;
        Some(activity.newest_batch().map_or(stored, |batch| batch.value.clone()))
    }

    /// Ends an edit. `change` is the new value, or `None` if the closure changed nothing. Answers
    /// `caller` when its change, and every change that it saw, is stored.
    pub(super) fn end_edit(
        &mut self,
        change: Option<Value>,
        caller: Caller,
        effects: &mut Effects<Value, Version, Caller>,
    ) {
        let is_loaded = self.stored.is_some();
        let activity = self.activity();
        // Let the blocked callers try for the next turn. Without a value, they wait for the load.
        if is_loaded {
            effects.answer(mem::take(&mut activity.blocked), &Ok(()));
        }
        if let Edit::Void(error) = mem::replace(&mut activity.edit, Edit::None) {
            effects.discard(change, None);
            effects.answers.push((caller, Err(error)));
            return;
        }
        if let Some(value) = change {
            let (replaced, callers) = match activity.queued.take() {
                Some(batch) => (Some(batch.value), batch.callers),
                None => (None, Vec::new()),
            };
            effects.discard(replaced, None);
            activity.queued = Some(SaveBatch { value, callers });
        }
        // A closure that changed nothing waits too. "Insufficient funds" is a wrong answer if the
        // debit that emptied the account is never stored.
        match activity.newest_batch() {
            Some(batch) => batch.callers.push(caller),
            None => effects.answers.push((caller, Ok(()))),
        }
    }

    /// Returns whether [`start_job`](Self::start_job) must be called. Call this after every change
    /// to the entry. It also frees the activity once nothing is pending, so that the key can become
    /// idle.
    #[must_use]
    pub(super) fn schedule(&mut self) -> bool {
        let needs_load = self.stored.is_none() && self.users > 0;
        if !needs_load && self.activity.is_none() {
            return false;
        }
        let activity = self.activity();
        if activity.phase != JobPhase::NoJob {
            return false;
        }
        if needs_load || activity.queued.is_some() {
            activity.phase = JobPhase::Scheduled;
            return true;
        }
        if matches!(activity.edit, Edit::None) && activity.blocked.is_empty() {
            self.activity = None;
        }
        false
    }

    /// Starts the scheduled job. A save takes along all updates up to this moment.
    pub(super) fn start_job(&mut self) -> Job<Value, Version> {
        let stored = self.stored.clone();
        let activity = self.activity();
        activity.phase = JobPhase::Running;
        activity.saving = activity.queued.take();
        match (stored, &activity.saving) {
            (Some((previous, from)), Some(batch)) => {
                Job::Save { value: batch.value.clone(), previous, from }
            }
            _ => Job::Load,
        }
    }

    /// Ends the running job. After a failure, returns a backoff job, which the caller must run and
    /// end too. No other job starts until then.
    ///
    /// Pass `Saved` only if the lease still held after the storage had confirmed the save. `Saved`
    /// acknowledges the updates, and after the lease the next owner may already have loaded the key
    /// without them.
    #[must_use]
    pub(super) fn end_job(
        &mut self,
        outcome: JobOutcome<Value, Version>,
        effects: &mut Effects<Value, Version, Caller>,
    ) -> Option<Job<Value, Version>> {
        match outcome {
            JobOutcome::Loaded(value, version) => {
                effects.answer(mem::take(&mut self.activity().blocked), &Ok(()));
                self.replace_stored(Some((value, version)), effects);
            }
            JobOutcome::Saved(version) => {
                self.failures = 0;
                if let Some(batch) = self.activity().saving.take() {
                    effects.answer(batch.callers, &Ok(()));
                    self.replace_stored(Some((batch.value, version)), effects);
                }
            }
            JobOutcome::Failed(error) => {
                // The cap on the exponent only keeps the shift from overflowing.
                let backoff = FIRST_BACKOFF.saturating_mul(1 << self.failures.min(8));
                self.failures = self.failures.saturating_add(1);
                let activity = self.activity();
                // A failed load fails the blocked callers. A failed save does not, because they
                // have seen none of its changes. They go on waiting, now for the key to be loaded
                // again.
                if activity.saving.is_none() {
                    effects.answer(mem::take(&mut activity.blocked), &Err(error.clone()));
                }
                // The updates in a failed save may have been stored all the same. Later updates
                // were never sent, so their callers get the definite error "not stored".
                self.discard_values(&error, &error.for_dependent(), effects);
                return Some(Job::Backoff(backoff.min(MAX_BACKOFF)));
            }
            JobOutcome::BackedOff => {
                // Each call that waits counts as a user. So without users, all blocked callers were
                // cancelled, and no load will be scheduled to answer them. Remove them here, or the
                // key would never become idle.
                if self.users == 0 {
                    effects.answer(mem::take(&mut self.activity().blocked), &Ok(()));
                }
            }
        }
        self.activity().phase = JobPhase::NoJob;
        None
    }

    /// Fails all callers, because this worker no longer serves the partition.
    pub(super) fn abandon(
        &mut self,
        partition: i32,
        effects: &mut Effects<Value, Version, Caller>,
    ) {
        let not_owner = StateError::NotOwner { partition };
        effects.answer(mem::take(&mut self.activity().blocked), &Err(not_owner.clone()));
        self.discard_values(&StateError::lease_ended_during_save(), &not_owner, effects);
    }

    /// Discards all three values, and fails their callers. Those of the running save get
    /// `for_saving`. Queued updates and an open edit were never sent to the storage, and get
    /// `for_later`.
    fn discard_values(
        &mut self,
        for_saving: &StateError,
        for_later: &StateError,
        effects: &mut Effects<Value, Version, Caller>,
    ) {
        self.replace_stored(None, effects);
        let activity = self.activity();
        let batches = [(activity.saving.take(), for_saving), (activity.queued.take(), for_later)];
        for (batch, error) in batches {
            if let Some(batch) = batch {
                effects.answer(batch.callers, &Err(error.clone()));
                effects.discard(Some(batch.value), None);
            }
        }
        if matches!(activity.edit, Edit::Open) {
            activity.edit = Edit::Void(for_later.clone());
        }
    }

    /// Sets the stored value, and leaves the old one in `effects`, to be dropped outside the lock.
    fn replace_stored(
        &mut self,
        stored: Option<(Value, Version)>,
        effects: &mut Effects<Value, Version, Caller>,
    ) {
        let (value, version) = mem::replace(&mut self.stored, stored).unzip();
        effects.discard(value, version);
    }

    /// Returns the activity, and creates an empty one if there is none.
    fn activity(&mut self) -> &mut Activity<Value, Caller> {
        self.activity.get_or_insert_with(|| {
            Box::new(Activity {
                phase: JobPhase::NoJob,
                edit: Edit::None,
                blocked: Vec::new(),
                saving: None,
                queued: None,
            })
        })
    }
}

impl<Value, Caller> Activity<Value, Caller> {
    /// Returns the batch with the latest update that is not stored yet, if there is one.
    fn newest_batch(&mut self) -> Option<&mut SaveBatch<Value, Caller>> {
        self.queued.as_mut().or(self.saving.as_mut())
    }
}

impl<Value, Version, Caller> Effects<Value, Version, Caller> {
    pub(super) fn new() -> Self {
        Self { answers: Vec::new(), discarded: Vec::new() }
    }

    /// Gives each of `callers` this answer once the lock is released.
    fn answer(&mut self, callers: Vec<Caller>, answer: &Result<(), StateError>) {
        self.answers.extend(callers.into_iter().map(|caller| (caller, answer.clone())));
    }

    /// Keeps a value and its version, so that they are dropped only after the lock is released.
    fn discard(&mut self, value: Option<Value>, version: Option<Version>) {
        if value.is_some() {
            self.discarded.push((value, version));
        }
    }
}
