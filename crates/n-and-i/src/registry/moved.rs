//! Migration of a group to another registry or name.

mod guard;
mod waiting;

use std::collections::HashMap;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use n_and_i_core::partitions::{self, Answer, Era, Says, ViewReply, ViewRequest};
use n_and_i_core::{HandOff, HandOffReply, Instant, Left, WorkerId};

use crate::config::{Config, ConfigError, Group};
use crate::log_target::TARGET;
use crate::registry::{Registered, RegistrationError, Registry, Request, random, wire};
use crate::runtime::{WorkerClock, boot_time};
use guard::{Guard, Verdict};

/// A registry that migrates a group from another registry or name: see [`Registry::moved_from`].
///
/// The new workers also join a guard group under the old name, with parameters that no service uses. The old
/// registry admits either the guards or the old workers, never both, so their leases cannot overlap.
#[derive(Debug)]
#[doc(alias = "migration")]
pub struct Moved<R, O> {
    new: R,
    old: O,
    /// `None` if unchanged.
    old_name: Option<String>,
    old_prefix: Option<String>,
    workers: Mutex<HashMap<WorkerId, Arc<Mutex<Move>>>>,
}

/// One worker's migration state.
#[derive(Debug)]
struct Move {
    guard: Guard,
    stage: Stage,
    /// Whether the new registry has refused the latest request.
    is_refused: bool,
    /// Whether the latest request was withheld, and left the worker with no surplus.
    is_settled: bool,
    clock: WorkerClock,
    /// When to forget a worker that has no driver, unless it makes another request.
    keep_until: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The old and the new place are not compared yet.
    New,
    /// They are the same. The group needs no guard, and would be blocked by one.
    SamePlace,
    /// They differ, and the old registry has not answered the guard yet.
    Started,
    Waiting,
    TakenOver,
}

impl<R, O> Moved<R, O> {
    pub(crate) fn new(new: R, old: O) -> Self {
        Self { new, old, old_name: None, old_prefix: None, workers: Mutex::default() }
    }

    /// Sets the group's previous name.
    ///
    /// # Errors
    /// If the name is invalid.
    pub fn with_old_name(mut self, name: impl Into<String>) -> Result<Self, ConfigError> {
        let name = name.into();
        Config::new(&name, Duration::from_secs(1))?;
        self.old_name = Some(name);
        Ok(self)
    }

    /// Sets the group's previous key [prefix](Config::with_prefix).
    ///
    /// # Errors
    /// If the prefix is invalid.
    pub fn with_old_prefix(mut self, prefix: impl Into<String>) -> Result<Self, ConfigError> {
        let prefix = prefix.into();
        Config::new("any", Duration::from_secs(1))?.with_prefix(&prefix)?;
        self.old_prefix = Some(prefix);
        Ok(self)
    }

    /// Returns the guard group in the old registry, whose parameters no service uses.
    fn old_group(&self, group: &Group) -> Result<Group, RegistrationError> {
        let name = self.old_name.as_deref().unwrap_or(group.name());
        let prefix = self.old_prefix.as_deref().unwrap_or(group.prefix());
        let terms = || {
            let config = Config::new(name, group.interval() + Duration::from_millis(1))?;
            config.with_prefix(prefix)?.with_worker_name(group.worker_name())?.with_partitions(1)
        };
        let config = terms().map_err(|error| RegistrationError::Configuration(error.into()))?;
        let mut old = config.group;
        old.clock = group.clock.clone();
        Ok(old)
    }

    fn with_move<T>(&self, worker: WorkerId, access: impl FnOnce(&mut Move) -> T) -> Option<T> {
        lock(&self.workers).get(&worker).map(|progress| access(&mut lock(progress)))
    }

    fn move_of(&self, worker: WorkerId, old: &Group) -> Arc<Mutex<Move>> {
        let (mut workers, now) = (lock(&self.workers), old.clock.now());
        if !workers.contains_key(&worker) {
            workers.retain(|_, other| {
                let other = lock(other);
                !other.clock.has_ended().unwrap_or_else(|| boot_time() > other.keep_until)
            });
        }
        let progress = workers.entry(worker).or_insert_with(|| {
            let guard = Guard::new(worker, old.terms().into(), now);
            Arc::new(Mutex::new(Move {
                guard,
                stage: Stage::New,
                is_refused: false,
                is_settled: false,
                clock: old.clock.clone(),
                keep_until: now,
            }))
        });
        lock(progress).keep_until = now.saturating_add(10 * old.interval());
        Arc::clone(progress)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<R: Registry, O: Registry> Moved<R, O> {
    /// Checks that the old group has ended, and keeps it out for the length of a lease that is requested now.
    async fn check(&self, group: &Group, worker: WorkerId) -> Result<Verdict, RegistrationError> {
        let (name, registry) = (group.name(), self.old.kind());
        if !self.old.keeps_leases() {
            let text =
                format!("moved_from a {registry} registry, must be from one that keeps leases");
            return Err(RegistrationError::Configuration(text.into()));
        }
        let old = self.old_group(group)?;
        let progress = self.move_of(worker, &old);
        let mut stage = lock(&progress).stage;
        if stage == Stage::New {
            stage = Stage::Started;
            if old.tag() == group.tag() && self.is_same_store(group, worker).await? {
                if !self.old.may_own(worker) {
                    let text = "moved_from names the group's own place, which is itself moving: remove the outer moved_from";
                    return Err(RegistrationError::Configuration(text.into()));
                }
                tracing::warn!(target: TARGET, group = name, registry, "group has not moved");
                stage = Stage::SamePlace;
            }
            lock(&progress).stage = stage;
        }
        if stage == Stage::SamePlace {
            return Ok(Verdict::Clear { token: 0 });
        }
        let mut verdict = self.renew_guard(&old, &progress).await?;
        let takeover = lock(&progress).guard.imminent_takeover(old.clock.now());
        if let Some((at, time)) = takeover.zip(old.clock.time()) {
            time.sleep_until(at).await;
            verdict = self.renew_guard(&old, &progress).await?;
        }
        match (stage, verdict) {
            (Stage::Started, Verdict::Wait) => {
                tracing::info!(target: TARGET, group = name, registry, "waits for the old group to end");
                lock(&progress).stage = Stage::Waiting;
            }
            (Stage::Started | Stage::Waiting, Verdict::Clear { .. }) => {
                tracing::info!(target: TARGET, group = name, registry, "old group has ended");
                lock(&progress).stage = Stage::TakenOver;
            }
            (Stage::TakenOver, Verdict::Wait) => return Err(old_group_is_back()),
            _ => {}
        }
        Ok(verdict)
    }

    async fn renew_guard(
        &self,
        old: &Group,
        progress: &Mutex<Move>,
    ) -> Result<Verdict, RegistrationError> {
        lock(progress).guard.handle_renewal(old.clock.now());
        let mut verdict = Verdict::Wait;
        loop {
            let Some(request) = lock(progress).guard.poll_request(old.clock.now()) else {
                return Ok(verdict);
            };
            let number = request.number;
            let answer = self.old.lease(old, request).await?;
            verdict = lock(progress).guard.handle_answer(old.clock.now(), number, &answer);
        }
    }

    /// Creates a scratch group through the new registry, and looks for it through the old one. It expires by itself.
    ///
    /// Comparing existing data would not do, because a copy of the old server has the same.
    async fn is_same_store(
        &self,
        group: &Group,
        worker: WorkerId,
    ) -> Result<bool, RegistrationError> {
        if !self.new.keeps_leases() {
            return Ok(false);
        }
        let (scratch, other) = (group.scratch(random()?), WorkerId::from_u128(!worker.as_u128()));
        let compare = async {
            let created = era_of(&self.new, &scratch, worker).await?;
            let found = era_of(&self.old, &scratch, other).await?;
            if found.is_some_and(|era| era == Era::new(worker, era.at)) {
                return Ok(true);
            }
            // One store that loses its data between the two requests looks like two stores.
            if era_of(&self.new, &scratch, worker).await? != created {
                let text = "the new registry lost its data while it was compared with the old one";
                return Err(RegistrationError::NotExecuted(text.into()));
            }
            Ok(false)
        };
        match compare.await {
            // The scratch key may be forbidden. To keep the guard is always safe.
            Err(RegistrationError::Configuration(_)) => Ok(false),
            result => result,
        }
    }

    async fn lease_new(
        &self,
        group: &Group,
        request: partitions::Request,
    ) -> Result<Answer, RegistrationError> {
        let worker = request.worker;
        let answer = self.new.lease(group, request).await?;
        self.with_move(worker, |progress| {
            progress.is_refused = matches!(answer, Answer::Occupied { .. });
        });
        Ok(answer)
    }

    /// Keeps a waiting worker a member of the new group, so that it can start at once, but withholds every grant.
    async fn lease_nothing(
        &self,
        group: &Group,
        mut request: partitions::Request,
        is_settled: bool,
    ) -> Result<Answer, RegistrationError> {
        let worker = request.worker;
        waiting::rewrite(&mut request, group.terms().into(), is_settled);
        let mut answer = self.lease_new(group, request).await?;
        let is_settled = waiting::withhold(&mut answer);
        self.with_move(worker, |progress| progress.is_settled = is_settled);
        Ok(answer)
    }
}

/// Returns the epoch of a scratch group, and creates the group if necessary.
async fn era_of(
    registry: &impl Registry,
    scratch: &Group,
    worker: WorkerId,
) -> Result<Option<Era>, RegistrationError> {
    match registry.lease(scratch, partitions::Request::new(worker, Says::Leaves)).await? {
        Answer::NewEra { era, .. } => Ok(Some(era)),
        _ => Ok(None),
    }
}

fn old_group_is_back() -> RegistrationError {
    let text =
        "the group runs in its old place again, or the old registry is recovering from data loss";
    RegistrationError::NotExecuted(text.into())
}

impl<R: Registry, O: Registry> Registry for Moved<R, O> {
    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        if self.check(request.group(), request.worker()).await? == Verdict::Wait {
            let text = "the group still runs in its old place";
            return Err(RegistrationError::NotExecuted(text.into()));
        }
        self.new.register(request).await
    }

    fn kind(&self) -> &'static str {
        self.new.kind()
    }

    fn serves_pairs(&self) -> bool {
        self.new.serves_pairs()
    }

    fn keeps_places(&self) -> bool {
        self.new.keeps_places()
    }

    fn keeps_leases(&self) -> bool {
        self.new.keeps_leases()
    }

    async fn lease(
        &self,
        group: &Group,
        mut request: partitions::Request,
    ) -> Result<Answer, RegistrationError> {
        // The guard lasts as long as a lease on the group's terms.
        wire::check_terms(group, &request)?;
        if group.is_scratch() {
            return self.new.lease(group, request).await;
        }
        let holds_nothing = request.revision == 0 && request.says != Says::Claims;
        let state =
            |progress: &mut Move| (progress.is_refused, mem::take(&mut progress.is_settled));
        let (is_refused, is_settled) = self.with_move(request.worker, state).unwrap_or_default();
        // A worker that cannot join the new group must not keep that group's guards out of the old registry.
        if holds_nothing && is_refused {
            return self.lease_nothing(group, request, false).await;
        }
        // Renew the old registry's guard first. The lease is timed from before both calls.
        match self.check(group, request.worker).await? {
            Verdict::Wait if holds_nothing => {
                return self.lease_nothing(group, request, is_settled).await;
            }
            Verdict::Wait => return Err(old_group_is_back()),
            Verdict::Clear { token } if holds_nothing => request.token = request.token.max(token),
            Verdict::Clear { .. } => {}
        }
        self.lease_new(group, request).await
    }

    fn view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> impl Future<Output = Result<ViewReply, RegistrationError>> + Send {
        self.new.view(group, request)
    }

    fn groups(
        &self,
        prefix: &str,
    ) -> impl Future<Output = Result<Vec<String>, RegistrationError>> + Send {
        self.new.groups(prefix)
    }

    fn may_own(&self, worker: WorkerId) -> bool {
        let stage = self.with_move(worker, |progress| progress.stage);
        matches!(stage, Some(Stage::SamePlace | Stage::TakenOver)) && self.new.may_own(worker)
    }

    fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> impl Future<Output = Result<HandOffReply, RegistrationError>> + Send {
        self.new.hand_off(group, worker, message)
    }

    fn release(
        &self,
        group: &Group,
        worker: WorkerId,
        left: Left,
    ) -> impl Future<Output = ()> + Send {
        self.new.release(group, worker, left)
    }
}
