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
//! At most one job runs for a key. The entry only asks for jobs, and the partition task runs them.
//! When a job fails, all three values are discarded, because the storage may hold something else by
//! now. A save that never starts discards only the queued value.
//!
//! An *edit* is the run of an update's closure. It happens outside of any lock, between
//! [`KeyEntry::begin_edit`] and [`KeyEntry::end_edit`]. Other updates of the key wait for their
//! turn meanwhile.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use super::error::StateError;
use crate::telemetry::storage::Operation;

/// The pause after a failed load or save. It doubles with each further failure, up to
/// `MAX_BACKOFF`.
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// After this many loads in a row were outdated by their end, the callers stop waiting.
const MAX_OUTDATED_LOADS: u8 = 3;

/// A call that waits for an answer.
pub(super) trait Waiter {
    /// Returns `false` once the call has been cancelled.
    fn is_waiting(&self) -> bool;
}

/// The state of one key. A `Caller` stands for a call that waits, such as the channel for its
/// answer. Cloning a `Value` must be cheap.
pub(super) struct KeyEntry<Value, Version, Caller> {
    stored: Option<(Value, Version)>,
    /// How many calls and watchers need the key in memory.
    users: u32,
    /// The number of failed jobs since the last successful save, which sets the backoff. A load
    /// does not reset it, because a storage that refuses every save may well answer the load in
    /// between.
    failures: u8,
    /// How many of those failures were timeouts that are put down to this key.
    hangs: u8,
    /// Absent while nothing happens, which keeps an idle key small.
    activity: Option<Box<Activity<Value, Caller>>>,
}

/// The part of a key's state that exists only while a job, an edit or a caller is pending.
struct Activity<Value, Caller> {
    phase: JobPhase,
    edit: Edit,
    /// The callers that wait for the load, or for their turn to edit.
    blocked: VecDeque<Caller>,
    /// Whether the key must be loaded again. Nobody may see the stored value any more, but it stays
    /// until the updates that are based on it have been saved.
    is_outdated: bool,
    /// How many loads in a row were outdated by their end.
    outdated_loads: u8,
    /// The call that has timed out, and was left running. No other of its kind starts meanwhile.
    hung: Option<Operation>,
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

/// A call of the storage. `Save` replaces `previous`, which is stored as version `from`, with
/// `value`.
#[derive(PartialEq, Debug)]
pub(super) enum Job<Value, Version> {
    Load { has_hung: bool },
    Save { value: Value, previous: Value, from: Version },
}

impl<Value, Version> Job<Value, Version> {
    pub(super) const fn operation(&self) -> Operation {
        match self {
            Self::Load { .. } => Operation::Load,
            Self::Save { .. } => Operation::Save,
        }
    }
}

/// How a [`Job`] has ended. `Saved` has the value's new version.
pub(super) enum JobOutcome<Value, Version> {
    Loaded(Value, Version),
    Saved(Version),
    Failed(StateError),
    /// The scheduled job was not started.
    Refused(StateError),
    BackedOff,
}

/// The outputs that must wait until the entry's lock is released. Answers wake tasks, and discarded
/// values have destructors. Both can run the user's code, which may be slow or use the key again.
pub(super) struct Effects<Value, Version, Caller> {
    pub(super) answers: Vec<(Caller, Result<(), StateError>)>,
    /// Never read. They are kept here only to be dropped after the lock.
    discarded: Vec<(Option<Value>, Option<Version>)>,
}

impl<Value: Clone, Version: Clone, Caller: Waiter> KeyEntry<Value, Version, Caller> {
    pub(super) fn new() -> Self {
        Self { stored: None, users: 0, failures: 0, hangs: 0, activity: None }
    }

    /// Returns the value that reads may see, unless it must be loaded first.
    pub(super) fn stored(&self) -> Option<&Value> {
        if self.activity.as_ref().is_some_and(|activity| activity.is_outdated) {
            return None;
        }
        self.stored.as_ref().map(|(value, _)| value)
    }

    pub(super) const fn has_value(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns how many of the key's calls have hung since its last save.
    pub(super) const fn hangs(&self) -> u8 {
        self.hangs
    }

    /// Returns whether the entry may be dropped, because nobody uses it and nothing is pending.
    pub(super) fn is_idle(&self) -> bool {
        self.users == 0 && self.activity.is_none()
    }

    pub(super) const fn has_users(&self) -> bool {
        self.users > 0
    }

    pub(super) fn is_saving(&self) -> bool {
        self.activity.as_ref().is_some_and(|activity| activity.saving.is_some())
    }

    /// Counts a call or a watcher that needs the key in memory. If the key has no value, `schedule`
    /// then asks for a load.
    pub(super) fn add_user(&mut self) {
        self.users += 1;
    }

    pub(super) fn remove_user(&mut self, effects: &mut Effects<Value, Version, Caller>) {
        self.users -= 1;
        // This user may have been woken for its turn, and cancelled before it took it.
        self.offer_turn(effects);
    }

    /// Makes the key load again before anybody sees its value. A load that is running does not
    /// count, because it may have read the key already.
    pub(super) fn mark_outdated(&mut self) {
        self.activity().is_outdated = true;
    }

    /// Counts a timeout that is put down to this key. Returns how many there were.
    pub(super) const fn count_hang(&mut self) -> u8 {
        self.hangs = self.hangs.saturating_add(1);
        self.hangs
    }

    /// Returns the kind of call that was left running, if any.
    pub(super) fn hung(&self) -> Option<Operation> {
        self.activity.as_ref()?.hung
    }

    /// Notes that a call which has timed out is left running.
    pub(super) fn leave_running(&mut self, operation: Operation) {
        self.activity().hung = Some(operation);
    }

    /// Notes that the call which was left running has ended or was cancelled.
    pub(super) fn end_hung_call(&mut self) {
        if self.activity().hung.take() == Some(Operation::Save) {
            // It may have been stored, after the load that followed its timeout.
            self.mark_outdated();
        }
    }

    /// Makes `caller` wait for the load, or for its turn to edit. It is answered with `Ok` when it
    /// should try again, or with an error if the load fails.
    pub(super) fn block(&mut self, caller: Caller) {
        self.activity().blocked.push_back(caller);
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
        let edit = mem::replace(&mut self.activity().edit, Edit::None);
        self.offer_turn(effects);
        let activity = self.activity();
        if let Edit::Void(error) = edit {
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

    /// Wakes the next caller that waits to edit, if it can. Only one can win, so waking all would
    /// cost the square of their number. Without a value, they all wait for the load.
    fn offer_turn(&mut self, effects: &mut Effects<Value, Version, Caller>) {
        if self.stored().is_none() {
            return;
        }
        let Some(activity) = &mut self.activity else { return };
        if !matches!(activity.edit, Edit::None) {
            return;
        }
        while let Some(caller) = activity.blocked.pop_front() {
            let is_waiting = caller.is_waiting();
            effects.answers.push((caller, Ok(())));
            if is_waiting {
                return;
            }
        }
    }

    /// Returns the kind of job for which [`start_job`](Self::start_job) must be called, if any.
    /// Call this after every change to the entry. It also frees the activity once nothing is
    /// pending, so that the key can become idle.
    #[must_use]
    pub(super) fn schedule(
        &mut self,
        effects: &mut Effects<Value, Version, Caller>,
    ) -> Option<Operation> {
        let has_users = self.has_users();
        if self.activity.is_none() && (self.has_value() || !has_users) {
            return None;
        }
        let activity = self.activity();
        if !has_users {
            // Each call that waits counts as a user, so these have all been cancelled.
            effects.answer(mem::take(&mut activity.blocked), &Ok(()));
        }
        if activity.phase != JobPhase::NoJob {
            return None;
        }
        if activity.queued.is_some() {
            activity.phase = JobPhase::Scheduled;
            return Some(Operation::Save);
        }
        let is_editing = !matches!(activity.edit, Edit::None);
        if !is_editing && mem::take(&mut activity.is_outdated) {
            self.replace_stored(None, effects);
        }
        let needs_load = has_users && !self.has_value();
        let activity = self.activity();
        if needs_load {
            activity.phase = JobPhase::Scheduled;
            return Some(Operation::Load);
        }
        if !is_editing && activity.blocked.is_empty() && activity.hung.is_none() {
            self.activity = None;
        }
        None
    }

    /// Starts the scheduled job. A save takes along all updates up to this moment. Returns `None`,
    /// and drops the job, if nobody waits for it any more.
    pub(super) fn start_job(
        &mut self,
        effects: &mut Effects<Value, Version, Caller>,
    ) -> Option<Job<Value, Version>> {
        let stored = self.stored.clone();
        let has_users = self.has_users();
        let has_hung = self.hangs > 0;
        let activity = self.activity();
        activity.phase = JobPhase::NoJob;
        let (Some((previous, from)), Some(batch)) = (stored, activity.queued.take()) else {
            if !has_users {
                return None;
            }
            activity.phase = JobPhase::Running;
            activity.is_outdated = false;
            return Some(Job::Load { has_hung });
        };
        // An open edit has seen these changes, so its caller waits for them too.
        let is_seen = matches!(activity.edit, Edit::Open);
        if !is_seen && !batch.callers.iter().any(Waiter::is_waiting) {
            effects.discard(Some(batch.value), None);
            return None;
        }
        activity.phase = JobPhase::Running;
        let value = batch.value.clone();
        activity.saving = Some(batch);
        Some(Job::Save { value, previous, from })
    }

    /// Ends the running job. After a failure, returns a backoff, which the caller must wait out and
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
    ) -> Option<Duration> {
        match outcome {
            JobOutcome::Loaded(value, version) => {
                let activity = self.activity();
                activity.outdated_loads =
                    if activity.is_outdated { activity.outdated_loads + 1 } else { 0 };
                let mut answer = Ok(());
                if activity.outdated_loads == MAX_OUTDATED_LOADS {
                    activity.outdated_loads = 0;
                    let cause = "the key is unloaded faster than it can be loaded";
                    answer = Err(StateError::of_broken_call(Operation::Load, cause));
                }
                effects.answer(mem::take(&mut activity.blocked), &answer);
                self.replace_stored(Some((value, version)), effects);
            }
            JobOutcome::Saved(version) => {
                self.failures = 0;
                self.hangs = 0;
                if let Some(batch) = self.activity().saving.take() {
                    effects.answer(batch.callers, &Ok(()));
                    self.replace_stored(Some((batch.value, version)), effects);
                }
            }
            JobOutcome::Refused(error) if self.has_value() => {
                // The storage has not seen this save, so the stored value is still right.
                self.discard_queued(&error, effects);
            }
            JobOutcome::Failed(error) | JobOutcome::Refused(error) => {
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
                return Some(backoff.min(MAX_BACKOFF));
            }
            JobOutcome::BackedOff => {}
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
        if let Some(batch) = self.activity().saving.take() {
            effects.fail(batch, for_saving);
        }
        self.discard_queued(for_later, effects);
    }

    /// Fails the queued updates, and an open edit, which may have seen them.
    fn discard_queued(
        &mut self,
        error: &StateError,
        effects: &mut Effects<Value, Version, Caller>,
    ) {
        let activity = self.activity();
        if let Some(batch) = activity.queued.take() {
            effects.fail(batch, error);
        }
        if matches!(activity.edit, Edit::Open) {
            activity.edit = Edit::Void(error.clone());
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
                blocked: VecDeque::new(),
                is_outdated: false,
                outdated_loads: 0,
                hung: None,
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
    fn answer(
        &mut self,
        callers: impl IntoIterator<Item = Caller>,
        answer: &Result<(), StateError>,
    ) {
        self.answers.extend(callers.into_iter().map(|caller| (caller, answer.clone())));
    }

    /// Discards a batch's value, and gives its callers this error.
    fn fail(&mut self, batch: SaveBatch<Value, Caller>, error: &StateError) {
        self.answer(batch.callers, &Err(error.clone()));
        self.discard(Some(batch.value), None);
    }

    /// Keeps a value and its version, so that they are dropped only after the lock is released.
    fn discard(&mut self, value: Option<Value>, version: Option<Version>) {
        if value.is_some() {
            self.discarded.push((value, version));
        }
    }
}
