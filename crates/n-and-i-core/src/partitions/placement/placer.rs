//! One worker's side of placement, as a sans-IO state machine.
//!
//! The work is split over four submodules:
//!
//! - [`meter`] measures the loads of the worker's partitions.
//! - [`author`] publishes the worker's note, which includes those loads.
//! - [`follower`] follows the worker's part of the plan.
//! - [`planning`] computes the next plan. When the plan is stale, the workers first compete for the
//!   turn to do so, so that only the winner has the expense of reading the view.
//!
//! This module decides the order of their requests to the registry, sends one request at a time,
//! and backs off after failures.

mod author;
mod follower;
mod meter;
mod planning;

use alloc::string::String;
use alloc::vec::Vec;
use core::num::NonZeroU32;
use core::time::Duration;

use super::diagnostic::Diagnostic;
use super::header::Mode;
use super::note::Note;
use super::periods::Periods;
use super::report::{Failing, Unit};
use crate::partitions::{PartitionSet, Renewed, Terms, View, ViewReply, ViewRequest};
use crate::time::Instant;
use crate::worker_id::WorkerId;
use author::{Author, Urgency};
use follower::Follower;
use meter::LoadMeter;
use planning::Outline;
pub use planning::{Planned, Planning};

/// The maximum number of times that the worker's loads and failures are sampled per period (the
/// time between two load reports).
const SAMPLES_PER_PERIOD: u32 = 16;

/// A sans-IO state machine that handles placement for one worker.
///
/// The placer publishes the worker's *note*, which has its address, loads and failures, in the
/// registry. It also follows the group's *plan*, which says which worker should own which
/// partitions. The workers compete for the turn to compute the next plan, and if this worker wins,
/// its placer computes that plan.
///
/// A placer runs alongside the worker's [`Machine`](crate::partitions::Machine), which maintains
/// the lease. The placer needs no timer of its own, because it is driven by the renewals of that
/// lease. After each call of a `handle_*` method, pass the result of [`planned`](Self::planned) to
/// the machine, and call the placer's `poll_*` methods.
#[derive(Clone, Debug)]
pub struct Placer {
    id: WorkerId,
    periods: Periods,
    /// Whether the worker has load balancing turned on.
    follows_plans: bool,
    author: Author,
    meter: LoadMeter,
    follower: Follower,
    /// When `handle_sample` was last called.
    sampled_at: Option<Instant>,
    /// How much of the current report period has been sampled.
    sampled: Duration,
    /// The next request to send for the current attempt to compute and store a plan.
    queued: Option<(RequestKind, ViewRequest)>,
    /// The request whose reply is awaited.
    in_flight: Option<RequestKind>,
    /// How many requests have failed since the last success.
    failures: u32,
    /// Whether requests may be sent. A failed request clears this flag, and only a later renewal
    /// sets it again.
    is_ready: bool,
    /// When the backoff after a failed request ends.
    retry_at: Instant,
    /// Whether the worker has an address, but has not sent any request yet. Such a worker sends one
    /// request even if the registry does not seem to store notes, so that the operator sees an
    /// error.
    must_probe: bool,
}

/// The purpose of a request. An attempt to plan consists of `TakeTurn`, `ReadView` and `Propose`,
/// in that order.
#[derive(Clone, Debug)]
enum RequestKind {
    Publish,
    ReadPart,
    TakeTurn,
    ReadView,
    Propose(Outline),
}

impl Placer {
    /// Creates the placer for the worker `id`.
    ///
    /// `terms` are the group's parameters, and `weight` is the worker's capacity relative to the
    /// other workers. If `weight` is `None`, the worker does not follow plans, and only publishes
    /// its address and its failures.
    pub fn new(
        id: WorkerId,
        terms: Terms,
        address: Option<String>,
        weight: Option<NonZeroU32>,
    ) -> Self {
        Self {
            id,
            periods: Periods::new(terms),
            follows_plans: weight.is_some(),
            must_probe: address.is_some(),
            author: Author::new(address, weight),
            meter: LoadMeter::default(),
            follower: Follower::new(terms, weight.is_some()),
            sampled_at: None,
            sampled: Duration::ZERO,
            queued: None,
            in_flight: None,
            failures: 0,
            is_ready: false,
            retry_at: Instant::ORIGIN,
        }
    }

    /// Sets the maximum number of partitions that the worker accepts. The limit is published in the
    /// worker's note, so that planners respect it. Give the worker's `Machine` the [same
    /// limit](crate::partitions::Machine::with_max_partitions).
    #[must_use]
    pub fn with_max_partitions(mut self, max: NonZeroU32) -> Self {
        self.author.max_partitions = Some(max);
        self
    }

    /// Returns how many partitions the plan leaves unowned, because every member is at its limit of
    /// partitions.
    pub const fn without_room(&self) -> u32 {
        self.follower.without_room()
    }

    /// Returns the partitions that the plan assigns to this worker, or `None` if the worker shares
    /// by count instead of following a plan. The set is empty while a new worker waits for its
    /// first plan.
    pub const fn planned(&self) -> Option<&PartitionSet> {
        self.follower.planned.as_ref()
    }

    /// Returns whether `planned` is empty only because the worker waits for its part.
    pub(crate) fn awaits_part(&self) -> bool {
        self.follower.awaits_part()
    }

    /// Returns the worker's smoothed load per second.
    pub fn load(&self) -> f64 {
        self.loads().fold(0.0, |sum, (_, load)| sum + load)
    }

    /// Returns the smoothed load per second of each owned partition that has been measured.
    pub fn loads(&self) -> impl Iterator<Item = (u16, f64)> {
        self.meter.loads().map(|(partition, load)| (partition, load.rate()))
    }

    /// Returns this worker's partitions that are too heavy for any worker. Each one alone has more
    /// than 1.1 times the load that the worker with the highest weight should carry.
    pub const fn too_hot(&self) -> &PartitionSet {
        &self.follower.too_hot
    }

    /// Returns whether the plan says that this worker [has slowed down](Diagnostic::SlowedDown).
    pub const fn is_slow(&self) -> bool {
        self.follower.is_slow
    }

    /// Returns whether it is time to call [`handle_sample`](Self::handle_sample). Check this after
    /// each renewal.
    pub fn wants_sample(&self, now: Instant) -> bool {
        self.sampled_at.is_none_or(|at| {
            now.saturating_duration_since(at) >= self.periods.report / SAMPLES_PER_PERIOD
        })
    }

    /// Handles the reply to a renewal of the worker's lease.
    ///
    /// From the reply, the placer learns whether it needs to publish the worker's note, read the
    /// worker's part of the plan, or compute a new plan. Set `is_leaving` if the worker is shutting
    /// down, or if an operator has taken it out of service.
    pub fn handle_renewal(&mut self, now: Instant, renewed: &Renewed, is_leaving: bool) {
        // If the reply has no view version, the registry does not store notes or plans, so any
        // request would fail. A worker with an address still sends one, so that the resulting error
        // tells the operator why the worker's address cannot be looked up.
        self.is_ready = now >= self.retry_at && (renewed.version.is_some() || self.must_probe);
        // Drop a `TakeTurn` request that has not been sent yet. It is a compare-and-set against the
        // plan's header from the previous renewal, and the header may have changed since. The
        // request is queued again below if it is still needed.
        self.queued.take_if(|(kind, _)| matches!(kind, RequestKind::TakeTurn));
        // Update the note before checking `is_leaving`. A worker that is out of service still needs
        // its note, because operators identify it by its address when they put it back into
        // service.
        self.author
            .handle_renewal(renewed.note, matches!(self.in_flight, Some(RequestKind::Publish)));
        self.author.list_unreachable(now, self.periods.interval);
        if is_leaving {
            return self.follower.handle_leaving();
        }
        if !self.follows_plans {
            return;
        }
        let is_failing = self.author.failing().iter().any(Failing::is_acute);
        let was_planned = self.follower.mode == Some(Mode::Planned);
        let asked_for_nothing = self.planned().is_some_and(PartitionSet::is_empty);
        let turn = self.follower.handle_renewal(now, renewed, is_failing);
        // A worker that resumes after a drain may go back to a part of the plan that it has already
        // read. The note that it published during the drain lists no partitions, so publish a new
        // one. Otherwise planners would conclude that the worker ignores its part.
        if asked_for_nothing && self.planned().is_some_and(|planned| !planned.is_empty()) {
            self.author.schedule(Urgency::Quiet);
        }
        // The worker has started or stopped following the plan, so update its note. Use `Loud`,
        // which changes the view's version, so that planners react.
        //
        // This also repairs a damaged note, which may be the very reason for the change: if a
        // member's note has no weight, the group falls back to sharing by count.
        if was_planned != (self.follower.mode == Some(Mode::Planned)) {
            self.author.schedule(Urgency::Loud);
        }
        // Begin an attempt to plan only if none is under way.
        if self.queued.is_none()
            && matches!(self.in_flight, None | Some(RequestKind::Publish | RequestKind::ReadPart))
        {
            self.queued = if self.follower.may_skip_turn(renewed) {
                Some((RequestKind::ReadView, ViewRequest::Read))
            } else {
                turn.map(|turn| (RequestKind::TakeTurn, ViewRequest::Propose(turn)))
            };
        }
    }

    /// Checks this worker's own note, as found in a current view of the group, and publishes the
    /// note again if its address is damaged.
    ///
    /// Renewals cannot reveal such damage, because their replies contain only the note's sequence
    /// number, and not its text.
    pub fn handle_stored_note(&mut self, stored: &Note) {
        self.author.handle_stored(stored);
    }

    /// Sets the members that this worker cannot reach when it forwards the application's requests.
    /// The worker publishes them in its note after a later renewal.
    pub(crate) fn set_unreachable(&mut self, members: impl Iterator<Item = WorkerId>) {
        self.author.unreachable = members.take(Note::MAX_UNREACHABLE).collect();
    }

    /// Sets whether the recorded loads measure time spent, such as seconds of CPU time.
    ///
    /// The planner needs to know this to interpret a falling load. Usually that suggests that the
    /// worker has slowed down, but time spent also falls when the worker becomes faster.
    pub const fn set_records_time(&mut self, records_time: bool) {
        self.meter.is_time = records_time;
    }

    /// Handles a sample of the worker's loads and failures.
    ///
    /// `loads` must list every partition that the worker owns, with the amount recorded since the
    /// previous sample. `failures` must list all current failures.
    ///
    /// The samples are accumulated over a period of at most a minute, and then published as one
    /// report in the worker's note.
    pub fn handle_sample(
        &mut self,
        now: Instant,
        unit: Unit,
        loads: impl IntoIterator<Item = (u16, f64)>,
        failures: impl IntoIterator<Item = Failing>,
    ) {
        let time = now.saturating_duration_since(self.sampled_at.unwrap_or(now));
        self.sampled_at = Some(now);
        let failures: Vec<_> = failures.into_iter().collect();
        if self.follows_plans {
            let failing =
                failures.iter().filter(|failure| !failure.is_partial && failure.count > 0);
            self.meter.add(unit, time, loads, &failing.map(|failure| failure.partition).collect());
        }
        self.author.set_failures(failures);
        self.sampled += time;
        // Samples rarely fall exactly on the end of a period, so end the period at whichever sample
        // is nearest.
        if self.sampled + time / 2 >= self.periods.report {
            self.sampled = Duration::ZERO;
            self.meter.end_period(self.periods.report);
            // Publish the note at the end of a period only if it contains figures that change over
            // time, namely loads or failure counts. A worker without load balancing, for which
            // `mode` is `None`, reports no loads.
            if self.follower.mode.is_some() || !self.author.failing().is_empty() {
                self.author.schedule(Urgency::Quiet);
            }
        }
    }

    /// Handles the reply to the request in flight. If the reply is a view, this call computes the
    /// next plan, which takes milliseconds in a large group.
    pub fn handle_reply(&mut self, now: Instant, reply: ViewReply) {
        let Some(kind) = self.in_flight.take() else { return };
        match (kind, reply) {
            (RequestKind::Publish, ViewReply::Published { note }) => {
                self.author.handle_published(note);
            }
            (RequestKind::ReadPart, ViewReply::Part(stored)) => {
                if let Some(part) = self.follower.handle_part(stored.stamp, &stored.text) {
                    self.meter.inherit(part);
                    // The note repeats the new set of partitions, which shows planners that this
                    // worker follows its part.
                    self.author.schedule(Urgency::Quiet);
                }
            }
            // Return early, so that `failures` is not reset. Otherwise a worker that succeeds in
            // taking the turn, but always fails to read the view, would never back off. It would
            // keep taking the turn away from workers that are able to plan.
            (RequestKind::TakeTurn, ViewReply::Accepted { .. }) => {
                self.queued = Some((RequestKind::ReadView, ViewRequest::Read));
                return;
            }
            (RequestKind::ReadView, ViewReply::View(view)) => {
                return self.handle_planned(self.prepare_plan(*view).run());
            }
            (
                RequestKind::Propose(Outline { header, has_part, moves, replaces_damaged }),
                ViewReply::Accepted { stamp },
            ) => {
                self.follower.handle_accepted(now, stamp, header, has_part);
                if replaces_damaged {
                    self.follower.report(Diagnostic::ReplacedDamagedPlan);
                }
                if moves > 0 {
                    self.follower.report(Diagnostic::Planned { moves });
                }
            }
            // Another worker won the compare-and-set, or the registry has lost the group. Send
            // nothing until the next renewal has shown the new state.
            _ => self.is_ready = false,
        }
        self.failures = 0;
    }

    /// Handles an error or a timeout of the request in flight. Returns the number of consecutive
    /// failures.
    pub fn handle_failure(&mut self, now: Instant) -> u32 {
        // The failed request may not have stored the note, so publish it again. The original
        // urgency is no longer known, so use `Loud`, which changes the view's version and makes
        // other workers notice the note.
        if matches!(self.in_flight.take(), Some(RequestKind::Publish)) {
            self.author.schedule(Urgency::Loud);
        }
        // The backoff doubles from a sixteenth of the interval up to four intervals.
        let backoff = self.periods.interval / 16 * (1 << self.failures.min(6));
        self.retry_at = now.saturating_add(backoff);
        self.is_ready = false;
        self.queued = None;
        self.failures = self.failures.saturating_add(1);
        self.failures
    }

    /// Returns the next request, unless one is in flight.
    #[must_use]
    pub fn poll_request(&mut self, now: Instant) -> Option<ViewRequest> {
        if self.in_flight.is_some() || !self.is_ready || now < self.retry_at {
            return None;
        }
        // Send requests in this order of priority:
        //
        // 1. Read the worker's own part, because work is waiting for it.
        // 2. Continue a plan that this worker has begun, because the group is waiting for it.
        // 3. Publish the worker's note.
        // 4. Try to take the turn to plan. This comes after the note, so that the plan is made from
        //    current data.
        let (kind, request) = if self.follower.must_read_part() {
            (RequestKind::ReadPart, ViewRequest::ReadPart { worker: self.id })
        } else if let Some(urgent) =
            self.queued.take_if(|(kind, _)| !matches!(kind, RequestKind::TakeTurn))
        {
            urgent
        } else if let Some(request) = self.poll_note() {
            (RequestKind::Publish, request)
        } else {
            self.queued.take()?
        };
        self.in_flight = Some(kind);
        self.must_probe = false;
        Some(request)
    }

    /// Returns the next event for logs and metrics.
    #[must_use]
    pub fn poll_diagnostic(&mut self) -> Option<Diagnostic> {
        self.follower.diagnostics.pop_front()
    }

    /// Returns the request that publishes the worker's note with its current loads, if one is due.
    fn poll_note(&mut self) -> Option<ViewRequest> {
        self.author.poll_request(self.id, || self.meter.report(self.follower.followed()))
    }

    /// Returns whether the request in flight reads the view in order to compute a plan.
    ///
    /// If so, `Worker` does not pass the reply to `handle_reply`, which would compute the plan
    /// immediately. Instead, it calls `prepare_plan` and `handle_planned` at a time when the
    /// computation cannot delay a renewal.
    pub(crate) const fn awaits_view(&self) -> bool {
        matches!(self.in_flight, Some(RequestKind::ReadView))
    }

    /// Returns the job of computing a plan from `view`.
    pub(crate) fn prepare_plan(&self, mut view: View) -> Planning {
        // The view may lack this worker's own note: a new member plans before it has published one,
        // and any worker may do so after the registry has lost its data. Add the note to the view,
        // or the plan would be made without this worker's weight, limit and loads.
        if let Some(own) =
            view.workers.iter_mut().find(|worker| worker.id == self.id && worker.note.is_none())
        {
            own.note = self.author.compose(self.meter.report(self.follower.followed()));
        }
        Planning { view, planner: self.id }
    }

    /// Handles the result of the job that `prepare_plan` returned. This completes the request that
    /// read the view. If the job produced a plan, it also queues the request that stores the plan.
    pub(crate) fn handle_planned(&mut self, Planned(result): Planned) {
        self.in_flight = None;
        self.queued = None;
        let Some(proposed) = result else { return };
        // A new member starts to follow its first part without waiting for the plan to be stored,
        // so that it can ask for its partitions sooner. It also takes over the partitions' earlier
        // loads from that part.
        if let Some(part) = proposed.own_part.and_then(|text| self.follower.anticipate(&text)) {
            self.meter.inherit(&part);
        }
        self.queued =
            Some((RequestKind::Propose(proposed.outline), ViewRequest::Propose(proposed.proposal)));
    }
}
