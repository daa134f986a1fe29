//! A worker's callers. They tell the checker what they see, and check that their calls get done.

use std::future::pending;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use futures_lite::future::or;
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};
use n_and_i::{Partition, StateError};

use super::checker::{CallId, Checker, Log, Violation};
use super::database::report;
use super::{Defect, Service};
use crate::tests::TASKS;
use crate::tests::task::InjectedPanic;

/// The calls of a burst begin within this time, so that they meet each other's loads and saves.
const BURST: Duration = Duration::from_millis(150);
/// How long a call may wait for its partition's task to call `serve`.
const MAX_SERVE_WAIT: Duration = Duration::from_secs(30);
/// A caller counts its waiting time in sleeps of this length. A freeze of any length uses up only
/// one sleep, so it is not mistaken for a call that hangs.
const TICK: Duration = Duration::from_secs(2);

/// Makes calls for ever.
pub(super) async fn call(service: &Service) {
    let worker = &service.worker;
    let arrivals = stream::repeat(()).then(|()| {
        let pause = worker.up_to(worker.release.interval);
        worker.time.sleep(pause)
    });
    arrivals.for_each_concurrent(None, |()| burst(service)).await;
}

/// Makes some calls on one key.
async fn burst(service: &Service) {
    let worker = &service.worker;
    let Some(key) = choose_key(service) else { return };
    let size = worker.random().pick(&[1, 1, 3, 6]);
    let calls = (0..size).map(|index| async move {
        // Make the first call without a delay. In a process that has just thawed, it may then run
        // before any partition task has seen its lease end.
        if index > 0 {
            worker.time.sleep(worker.up_to(BURST)).await;
        }
        let update_share = service.database.lock().update_share(key, worker.time.true_time());
        if worker.random().chance(update_share) {
            Call::begin(service, key, Checker::begin_update).update().await;
        } else if worker.random().chance(0.85) {
            Call::begin(service, key, Checker::begin_read).read().await;
        } else {
            Call::begin(service, key, Checker::begin_read).watch().await;
        }
    });
    join_all(calls).await;
}

/// Mostly chooses one of the worker's own keys, and prefers those that a late save is heading for.
fn choose_key(service: &Service) -> Option<u8> {
    let Service { worker, database, .. } = service;
    let mut keys: Vec<_> = (0..TASKS).collect();
    if worker.random().chance(0.9) {
        keys.retain(|&key| service.partition_of(key).strong_count() > 0);
    }
    let contested = keys.iter().find(|&&key| database.lock().is_contested(key, worker.owner));
    match contested {
        Some(&key) if worker.random().chance(0.7) => Some(key),
        _ if keys.is_empty() => None,
        _ => Some(worker.random().pick(&keys)),
    }
}

fn is_live(partition: &Weak<Partition>) -> bool {
    partition.upgrade().is_some_and(|partition| partition.is_live())
}

/// What an update's closure does after it has changed the value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Accept,
    Reject,
    Panic,
}

struct Call<'a> {
    service: &'a Service,
    key: u8,
    id: CallId,
    began: Duration,
    /// The key's partition, if the worker was serving it when the call began.
    partition: Weak<Partition>,
    began_calm: bool,
    /// The row's `surprises` when the call began: saves that were refused because of a version that
    /// their worker could not know.
    surprises: u64,
}

impl<'a> Call<'a> {
    fn begin(service: &'a Service, key: u8, register: fn(&mut Checker) -> CallId) -> Self {
        let worker = &service.worker;
        let mut database = service.database.lock();
        let row = database.row(key);
        let id = register(&mut row.checker);
        let ledger = worker.ledger.lock();
        if ledger.history.may_have_two_owners() {
            row.checker.excuse_open_calls();
        }
        worker.note(format_args!("begins call {id} on key {key}"));
        Self {
            service,
            key,
            id,
            began: ledger.history.now(),
            partition: service.partition_of(key),
            began_calm: ledger.history.is_recovery_due(),
            surprises: row.surprises,
        }
    }

    async fn update(&self) {
        let Service { worker, state, database, .. } = self.service;
        let mut endings = [Ending::Accept; 10];
        endings[..3].copy_from_slice(&[Ending::Reject, Ending::Reject, Ending::Panic]);
        let ending = worker.random().pick(&endings);
        let changed = OnceLock::new();
        let change = |log: &mut Log| {
            let before = log.clone();
            log.push(self.id);
            self.check(changed.set(log.clone()).is_ok(), "the closure runs twice");
            match ending {
                Ending::Accept => Ok(log.clone()),
                Ending::Reject => Err(before),
                Ending::Panic => resume_unwind(Box::new(InjectedPanic)),
            }
        };
        let defect = database.lock().defect;
        let update = AssertUnwindSafe(state.update(&self.key, change)).catch_unwind();
        let outcome = self.wait_for(update).await;

        if let Some(log) = changed.get()
            && ending == Ending::Accept
        {
            let is_confirmed = database.lock().row(self.key).confirmed.starts_with(log);
            let has_failed = matches!(outcome, Some(Ok(Err(_))));
            let is_too_late = has_failed && is_confirmed && !is_live(&self.partition);
            self.count("updates that are stored as their lease ends", is_too_late);
            let acknowledges = match defect {
                Some(Defect::AcknowledgesBeforeSave) => outcome.is_none(),
                Some(Defect::IgnoresLease) => is_too_late,
                _ => false,
            };
            if acknowledges {
                return self
                    .record("acknowledged updates", |checker| checker.acknowledge(self.id, log));
            }
        }
        match outcome {
            Some(Ok(Ok(Ok(log)))) => {
                self.record("acknowledged updates", |checker| checker.acknowledge(self.id, &log));
                self.count("calm updates", self.is_calm());
            }
            // A rejection tells its caller something about the value, so it counts as a read.
            Some(Ok(Ok(Err(log)))) => self.record("rejected updates", |checker| {
                checker.deny(self.id)?;
                checker.show(self.id, &log)
            }),
            Some(Ok(Err(error))) => {
                if error.may_be_stored() {
                    self.count("updates in doubt", true);
                } else {
                    self.record("failed updates", |checker| checker.deny(self.id));
                }
                self.check_error(&error);
            }
            Some(Err(panic)) if !panic.is::<InjectedPanic>() => resume_unwind(panic),
            Some(Err(_)) => self.check(ending == Ending::Panic, "gets another call's panic"),
            None => self.count("updates cancelled after their closure", changed.get().is_some()),
        }
        if ending != Ending::Accept && changed.get().is_some() {
            self.record("discarded changes", |checker| checker.deny(self.id));
            self.count("closures that panic", ending == Ending::Panic);
        }
    }

    async fn read(&self) {
        let Service { worker, state, database, .. } = self.service;
        // After `unload`, a read must show all that was stored before, even by a late save.
        let mut stored_at_unload = None;
        let may_unload = !database.lock().must_stay_outdated(self.key, worker.time.true_time());
        if worker.random().chance(0.1) && may_unload {
            worker.note(format_args!("unloads key {}", self.key));
            stored_at_unload = Some(database.lock().row(self.key).checker.stored().len());
            state.unload(&self.key);
        }
        match self.wait_for(state.read(&self.key, Log::clone)).await {
            Some(Ok(log)) => {
                self.check(
                    Some(log.len()) >= stored_at_unload,
                    "a read is outdated after `unload`",
                );
                self.count("reads after `unload`", stored_at_unload.is_some());
                self.record("reads", |checker| checker.show(self.id, &log));
                let stored = database.lock().row(self.key).checker.stored().len();
                self.count("reads behind the storage", log.len() < stored);
                self.count("calm reads", self.is_calm());
            }
            Some(Err(error)) => {
                self.check(!error.may_be_stored(), "a read may be stored");
                self.check_error(&error);
            }
            None => {}
        }
    }

    async fn watch(&self) {
        let Service { worker, state, database, .. } = self.service;
        let mut watch = match self.wait_for(state.watch(&self.key)).await {
            Some(Ok(watch)) => watch,
            Some(Err(error)) => return self.check_error(&error),
            None => return,
        };
        let partition = self.service.partition_of(self.key);
        let is_slow = worker.random().chance(0.3);
        let turns = worker.random().pick(&[2, 10, 40]);
        let mut seen = None;
        for _ in 0..turns {
            let required = database.lock().row(self.key).checker.required();
            let was_calm = worker.ledger.lock().history.is_recovery_due();
            let next = worker.on_time("a watch", watch.next(), || false);
            match or(next.map(Some), worker.time.sleep(TICK).map(|()| None)).await {
                Some(Some(log)) => {
                    self.check(seen <= Some(log.len()), "a watch goes back");
                    self.count("watched changes", seen.is_some_and(|seen| seen < log.len()));
                    seen = Some(log.len());
                    self.record("watched values", |checker| checker.show(self.id, &log));
                }
                Some(None) => {
                    self.check(!is_live(&partition), "a watch ends, but its key has not moved");
                    return self.count("ended watches", true);
                }
                None => {
                    self.check(partition.strong_count() > 0, "a watch outlives its partition");
                    // Expect the latest value only in a calm group. After a failed save, a slow
                    // watcher must wait until the key is loaded again.
                    let is_calm = was_calm && worker.ledger.lock().history.is_recovery_due();
                    if is_calm && is_live(&partition) {
                        self.check(seen >= Some(required), "a watch misses a change");
                        self.count("calm watches", true);
                    }
                }
            }
            if is_slow {
                worker.time.sleep(worker.up_to(2 * TICK)).await;
            }
        }
    }

    /// Awaits a call of the library. Returns `None` if the caller cancels it, or if it hangs.
    async fn wait_for<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let Service { worker, storage_timeout, .. } = self.service;
        let cancelled = async {
            if !worker.random().chance(0.1) {
                return pending().await;
            }
            let patience = worker.random().pick(&[BURST / 4, BURST / 4, TICK]);
            worker.time.sleep(worker.up_to(patience)).await;
        };
        let hung = async {
            // A call may wait for a load, for the save before its own, and for its own.
            let limit = MAX_SERVE_WAIT + 3 * *storage_timeout;
            for _ in 0..=limit.as_secs() / TICK.as_secs() {
                worker.time.sleep(TICK).await;
                self.check(!self.is_calm(), "not served: the call is slow without a fault");
            }
            self.check(false, "not served: the call hangs");
        };
        let call = Box::pin(worker.on_time("a call", call, || false));
        or(call.map(Some), or(cancelled, hung).map(|()| None)).await
    }

    /// Fails the run, unless something explains the error.
    fn check_error(&self, error: &StateError) {
        let Service { worker, database, .. } = self.service;
        worker.note(format_args!("call {} on key {} fails: {error}", self.id, self.key));
        // A save that has landed late changes the version behind the owner's back. That explains
        // one conflict on the owner's next save, however long ago the storm was.
        let is_surprised = database.lock().row(self.key).surprises > self.surprises;
        let has_moved = !is_live(&self.partition);
        let is_refusal = matches!(error, StateError::NotOwner { .. });
        let cannot_drain = worker.release.time_to_finish == Some(Duration::ZERO);
        let is_explained = is_surprised || has_moved && (is_refusal || cannot_drain);
        self.check(is_explained || !self.is_calm(), &format!("not served: {error}"));
    }

    /// Returns whether the group had recovered before the call began, and is undisturbed since.
    fn is_calm(&self) -> bool {
        let history = &self.service.worker.ledger.lock().history;
        self.began_calm && history.is_recovery_due() && history.is_undisturbed_since(self.began)
    }

    /// Tells the key's checker about an answer, and counts it as `event`.
    fn record(
        &self,
        event: &'static str,
        tell: impl FnOnce(&mut Checker) -> Result<(), Violation>,
    ) {
        let Service { worker, database, .. } = self.service;
        worker.note(format_args!("call {} on key {} is among the {event}", self.id, self.key));
        let mut database = database.lock();
        let mut ledger = worker.ledger.lock();
        let checker = &mut database.row(self.key).checker;
        if ledger.history.may_have_two_owners() {
            checker.excuse_open_calls();
            ledger.count("exempt answers", 1);
        }
        report(self.key, tell(checker), &mut ledger);
        ledger.count(event, 1);
    }

    fn count(&self, event: &'static str, holds: bool) {
        self.service.worker.ledger.lock().count(event, holds.into());
    }

    fn check(&self, holds: bool, violation: &str) {
        if !holds {
            let text = format!("key {}, call {}: {violation}", self.key, self.id);
            self.service.worker.check(false, &text);
        }
    }
}
