//! The state machines behind `Registry::moved_from`, which migrates a group to another registry or
//! name.
//!
//! During such a *move*, the new workers must not own anything while an old worker still can. But
//! the old workers know nothing about the move. So each new worker also holds a lease under the old
//! name in the old registry. This lease is managed by the worker's [`Guard`].
//!
//! Wrap each of the worker's requests in a [`Check`], and perform the guard's [steps](Step) until
//! one of them ends the check:
//!
//! ```
//! use std::time::Duration;
//! use n_and_i_core::partitions::guard::{Check, Guard, Step};
//! use n_and_i_core::partitions::{Machine, Output, Table, Terms};
//! use n_and_i_core::{Instant, ServerTime};
//! # mod n_and_i {
//! #     pub fn random_worker_id() -> std::io::Result<n_and_i_core::WorkerId> {
//! #         let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
//! #         Ok(n_and_i_core::WorkerId::from_u128(u128::from(random) << 64))
//! #     }
//! # }
//!
//! let terms = Terms::new(Duration::from_secs(5), 256)?;
//! let id = n_and_i::random_worker_id()?;
//! let mut now = Instant::ORIGIN;
//! let mut machine = Machine::new(id, terms, now, Duration::ZERO, Duration::ZERO);
//! let mut guard = Guard::new(id, terms, now);
//! let (mut old, mut new) = (None, None); // the two registries' tables
//! while machine.lease().is_none() {
//!     while let Some(output) = machine.poll_output() {
//!         let Output::Ask(request) = output else { continue };
//!         let at = ServerTime::from_micros(1_800_000_000_000_000 + now.as_nanos() / 1_000);
//!         let number = request.number;
//!         let mut check = Check::lease(request);
//!         loop {
//!             match guard.poll_step(now, &mut check) {
//!                 Step::Compare => guard.handle_comparison(false),
//!                 Step::AskOld(request) => {
//!                     let old_terms = Guard::old_terms(terms);
//!                     let answer = Table::answer(&mut old, old_terms, &request, at, Some(1));
//!                     guard.handle_old_answer(now, &mut check, &answer);
//!                 }
//!                 Step::SleepUntil(time) => now = now.max(time),
//!                 Step::Report(_) => {}
//!                 Step::AskNew(request) => {
//!                     let answer = Table::answer(&mut new, terms, &request, at, Some(1));
//!                     let answer = guard.handle_new_answer(check, answer);
//!                     break machine.handle_answer(now, number, answer);
//!                 }
//!                 Step::Register | Step::Fail(_) => {
//!                     break machine.handle_failure(now, number, false);
//!                 }
//!             }
//!         }
//!     }
//!     now = machine.poll_timeout().ok_or("it has stopped")?;
//!     machine.handle_timeout(now);
//! }
//! assert!(guard.may_own());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The guards form a group of their own, with parameters that no real service uses. A registry
//! refuses workers whose parameters differ from the group's, so the old registry admits either the
//! guards or the old workers, never both. While a guard's lease lasts, the old workers are refused.
//!
//! A worker renews its guard's lease before each request to the new registry. The guard's lease
//! therefore outlasts the lease that the worker gets from that request.
//!
//! A [`Locator`] decides which of the two registries answers owner lookups during the move.

mod locator;
mod membership;
mod step;
mod waiting;

use core::mem;

use super::messages::{Answer, Renewed, Request, Says};
use super::terms::Terms;
use crate::time::Instant;
use crate::worker_id::WorkerId;
use membership::{GuardMembership, Verdict};

pub(crate) use locator::shows_guards;
pub use locator::{Location, Locator};
pub use step::{Blocked, Progress, Step};

/// A state machine that prevents a worker from owning anything while workers of the old group may
/// still hold leases.
///
/// The guard has no timer of its own, and is driven by the worker's requests. See the [module
/// documentation](self) for an example.
#[derive(Clone, Debug)]
#[doc(alias("migration", "moved_from"))]
pub struct Guard {
    terms: Terms,
    /// The guard's own lease in the old registry.
    membership: GuardMembership,
    stage: MoveStage,
    /// Whether the new registry refused the latest request, because a group with other terms is
    /// using the name there.
    is_refused: bool,
    /// Whether the new registry's latest answer lets the waiting worker keep all the partitions
    /// that are assigned to it.
    ///
    /// If not, the next request releases all of them. The worker cannot release only the surplus,
    /// because the guard hides the assignment from it while the old group runs.
    is_settled: bool,
    /// Whether the new registry's latest list of the worker's partitions was empty.
    is_unassigned: bool,
}

/// The progress of the move for this worker. It never returns to an earlier stage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum MoveStage {
    /// The caller has not yet said whether the old and the new location are the same.
    New,
    /// Both locations are the same. The group needs no guard, and a guard would block it.
    SamePlace,
    /// The locations differ, and the old registry has not answered the guard yet.
    Started,
    /// An old worker may still hold a lease.
    Waiting,
    /// The old group has ended, and the worker may own partitions.
    TakenOver,
}

/// Tracks one of the worker's requests while the [`Guard`] decides whether it may go to the new
/// registry.
///
/// Drop the check if one of its steps fails or times out.
#[derive(Clone, Debug)]
pub struct Check {
    /// The worker's lease request, or `None` for a registration of the pairs protocol.
    request: Option<Request>,
    state: CheckState,
    /// Whether the old registry's latest answer in this check rules out leases of old workers.
    verdict: Verdict,
    /// The number of the latest request to the old registry, used to match the answer to it.
    asked: u64,
    /// The guard's `is_settled` when the check began.
    was_settled: bool,
    /// Whether to remove the worker's partitions from the new registry's answer, because it may not
    /// use them.
    withholds: bool,
}

/// How far a check has come.
#[derive(Clone, Copy, Debug)]
enum CheckState {
    /// No step has been polled yet.
    New,
    /// Waits to learn whether the old and the new location are the same.
    Comparing,
    /// Renews the guard in the old registry. A check sleeps at most once, so `may_sleep` is false
    /// after it has slept.
    Renewing { may_sleep: bool },
    /// Waits until an old group that has stopped renewing can be taken over.
    Sleeping { until: Instant },
    /// The verdict is final, and the next step ends the check.
    Decided,
}

impl Check {
    /// Starts the check of a lease request.
    pub const fn lease(request: Request) -> Self {
        Self::new(Some(request))
    }

    /// Starts the check of a registration, the request by which a worker gets its pair `(i, n)`.
    pub const fn registration() -> Self {
        Self::new(None)
    }

    const fn new(request: Option<Request>) -> Self {
        Self {
            request,
            state: CheckState::New,
            verdict: Verdict::Wait,
            asked: 0,
            was_settled: false,
            withholds: false,
        }
    }
}

impl Guard {
    /// Creates the guard for one worker.
    ///
    /// `terms` are the parameters of the new group. They must equal those of the worker's machine,
    /// with 0 partitions for pairs. A lease request with other terms [fails](Blocked::OtherTerms).
    ///
    /// `worker` is the id under which the guard joins the old registry. It must not have been used
    /// by an earlier guard. With partitions, pass the worker's own id. **With pairs, pass a fresh
    /// random id.**
    ///
    /// A new guard's request numbers start over. So if it had the id of an earlier guard, the old
    /// registry would refuse its requests as stale until its numbers passed those of that guard.
    pub fn new(worker: WorkerId, terms: Terms, now: Instant) -> Self {
        Self {
            terms,
            membership: GuardMembership::new(worker, Self::old_terms(terms), now),
            stage: MoveStage::New,
            is_refused: false,
            is_settled: false,
            is_unassigned: false,
        }
    }

    /// Returns the parameters of the guard group in the old registry, given those of the new group.
    pub const fn old_terms(terms: Terms) -> Terms {
        // No real service uses a single partition with an unusual interval such as 5.001 s. So
        // these terms differ from those of the old workers, and the registry never admits both at
        // once. The extra millisecond also makes the guard's lease a little longer than the
        // worker's.
        Terms { interval_millis: terms.interval_millis.saturating_add(1), partitions: 1 }
    }

    /// Returns the parameters of the new group.
    pub const fn terms(&self) -> Terms {
        self.terms
    }

    /// Returns whether the worker has taken over from the old group, or needs no guard.
    pub const fn may_own(&self) -> bool {
        matches!(self.stage, MoveStage::SamePlace | MoveStage::TakenOver)
    }

    /// Handles the result of [`Step::Compare`].
    ///
    /// If in doubt, pass `false`. An unnecessary guard only blocks the group, whereas a missing
    /// guard can let a task have two owners.
    pub const fn handle_comparison(&mut self, is_same_place: bool) {
        if matches!(self.stage, MoveStage::New) {
            self.stage = if is_same_place { MoveStage::SamePlace } else { MoveStage::Started };
        }
    }

    /// Handles the answer to [`Step::AskOld`].
    pub fn handle_old_answer(&mut self, now: Instant, check: &mut Check, answer: &Answer) {
        check.verdict = self.membership.handle_answer(now, check.asked, answer);
    }

    /// Handles the answer to [`Step::AskNew`], and returns the answer for the worker's machine.
    #[must_use = "the worker must get this answer, which may withhold its assignment"]
    #[expect(clippy::needless_pass_by_value, reason = "the answer ends the check")]
    pub fn handle_new_answer(&mut self, check: Check, mut answer: Answer) -> Answer {
        self.is_refused = matches!(answer, Answer::Occupied { .. });
        if let Answer::Renewed(Renewed { has: Some(granted), .. }) = &answer {
            self.is_unassigned = granted.partitions.is_empty();
        }
        if check.withholds {
            self.is_settled = waiting::withhold(&mut answer);
        }
        answer
    }

    /// Returns the next step of a check.
    #[must_use = "the caller must perform every step"]
    pub fn poll_step(&mut self, now: Instant, check: &mut Check) -> Step {
        loop {
            let step = match check.state {
                CheckState::New => self.begin(check),
                CheckState::Comparing => self.compare(now, check),
                CheckState::Renewing { may_sleep } => self.renew(now, check, may_sleep),
                CheckState::Sleeping { until } if now >= until => {
                    self.start_renewal(now, check, false);
                    None
                }
                // The caller polled before the sleep ended. Leave the takeover to a later check.
                CheckState::Sleeping { .. } => self.decide(check),
                CheckState::Decided => Some(self.conclude(check)),
            };
            if let Some(step) = step {
                return step;
            }
        }
    }

    /// Starts a check.
    ///
    /// Like the functions for the other states, this returns `None` if it has only advanced the
    /// check's state and has no step for the caller.
    fn begin(&mut self, check: &mut Check) -> Option<Step> {
        if let Some(request) = &check.request {
            if request.terms.is_some_and(|terms| terms != self.terms) {
                return Some(Step::Fail(Blocked::OtherTerms));
            }
            // Clear `is_settled` until the answer to this request sets it again. If that answer is
            // lost, we cannot know whether it revoked partitions, so the next request must release
            // all of them.
            let was_settled = mem::take(&mut self.is_settled);
            if self.steps_aside(request) {
                let request = request.clone();
                return Some(self.ask_and_withhold(check, request));
            }
            check.was_settled = was_settled;
        }
        check.state = CheckState::Comparing;
        None
    }

    /// Returns whether to stop renewing the guard, because the worker owns nothing and its guard
    /// would only block other workers.
    fn steps_aside(&self, request: &Request) -> bool {
        // The new registry has refused this worker, because a group with other terms runs there.
        // That group may be moving too, with guards whose terms differ from this guard's. If this
        // guard kept renewing, the old registry would refuse those guards.
        let is_refused = self.is_refused && holds_nothing(request);
        // If the old registry is refusing other workers, they may be old workers that were
        // restarted to roll the move back. A drained worker does no work, so its guard must not
        // block them.
        let is_drained = request.is_drained && request.says == Says::Leaves && self.is_unassigned;
        is_refused || (is_drained && self.membership.is_contested())
    }

    /// Asks the caller, once per guard, whether the old and the new location are the same. If they
    /// differ, starts renewing the guard.
    fn compare(&mut self, now: Instant, check: &mut Check) -> Option<Step> {
        match self.stage {
            MoveStage::New => return Some(Step::Compare),
            MoveStage::SamePlace => {
                check.verdict = Verdict::Clear { token: 0 };
                check.state = CheckState::Decided;
            }
            // Renew the guard before the worker's request goes out. The worker's lease is timed
            // from before both requests, so it ends before the guard's does.
            MoveStage::Started | MoveStage::Waiting | MoveStage::TakenOver => {
                self.start_renewal(now, check, true);
            }
        }
        None
    }

    /// Starts to renew the guard. The verdict is `Wait` until an answer to this renewal says
    /// otherwise.
    fn start_renewal(&mut self, now: Instant, check: &mut Check, may_sleep: bool) {
        self.membership.handle_renewal(now);
        check.verdict = Verdict::Wait;
        check.state = CheckState::Renewing { may_sleep };
    }

    /// Returns the guard's next request to the old registry.
    ///
    /// If there are no more requests, the check is decided. But if the old group can be taken over
    /// in a moment, the check first sleeps until then.
    fn renew(&mut self, now: Instant, check: &mut Check, may_sleep: bool) -> Option<Step> {
        if let Some(request) = self.membership.poll_request(now) {
            check.asked = request.number;
            return Some(Step::AskOld(request));
        }
        if may_sleep && let Some(until) = self.membership.imminent_takeover(now) {
            check.state = CheckState::Sleeping { until };
            return Some(Step::SleepUntil(until));
        }
        self.decide(check)
    }

    /// Makes the check's verdict final, and updates the move's stage accordingly. Returns a report
    /// if the stage has changed.
    fn decide(&mut self, check: &mut Check) -> Option<Step> {
        check.state = CheckState::Decided;
        match (self.stage, check.verdict) {
            (MoveStage::Started, Verdict::Wait) => {
                self.stage = MoveStage::Waiting;
                Some(Step::Report(Progress::Waits))
            }
            (MoveStage::Started | MoveStage::Waiting, Verdict::Clear { .. }) => {
                self.stage = MoveStage::TakenOver;
                Some(Step::Report(Progress::TookOver))
            }
            _ => None,
        }
    }

    /// Returns the step that ends the check.
    ///
    /// If no old worker can hold a lease, the worker's request goes to the new registry. Otherwise
    /// the request fails, with one exception. If the worker has not taken over yet and holds no
    /// partitions, its lease request is sent, but the grants in the answer are hidden from it.
    fn conclude(&self, check: &mut Check) -> Step {
        match (check.verdict, check.request.clone()) {
            (Verdict::Clear { .. }, None) => Step::Register,
            (Verdict::Clear { token }, Some(mut request)) => {
                // Pass the old registry's fencing token on to the new registry, so that its grants
                // have greater tokens than any old worker had.
                if holds_nothing(&request) {
                    request.token = request.token.max(token);
                }
                Step::AskNew(request)
            }
            (Verdict::Wait, _) if self.stage == MoveStage::TakenOver => {
                Step::Fail(Blocked::OldGroupIsBack)
            }
            (Verdict::Wait, None) => Step::Fail(Blocked::OldGroupRuns),
            (Verdict::Wait, Some(request)) if holds_nothing(&request) => {
                self.ask_and_withhold(check, request)
            }
            (Verdict::Wait, Some(_)) => Step::Fail(Blocked::OldGroupIsBack),
        }
    }

    /// Lets a request go to the new registry, but hides every grant in the answer from the worker.
    ///
    /// This keeps a waiting worker a member of the new group, so that it can start as soon as the
    /// old group ends.
    fn ask_and_withhold(&self, check: &mut Check, mut request: Request) -> Step {
        check.withholds = true;
        waiting::rewrite(&mut request, self.terms, check.was_settled);
        Step::AskNew(request)
    }
}

/// Returns whether the sender leases no partition: it holds no assignment, and claims none.
fn holds_nothing(request: &Request) -> bool {
    // Revision 0 means that the sender holds no assignment. The exception is a claim after data
    // loss, whose sender still leases the partitions that it claims.
    request.revision == 0 && request.says != Says::Claims
}
