//! A complete worker as one state machine. It keeps its lease, tracks the running jobs, balances
//! load, obeys an operator's commands and looks up owners.
//!
//! Each job runs under a [`Hold`], which marks its partition as in use. The worker hands a
//! partition to the next owner only when its last hold has ended, or the time for its jobs to
//! finish (the drain timeout) has run out.
//!
//! ```
//! use std::time::Duration;
//! use n_and_i_core::partitions::worker::{Output, Settings};
//! use n_and_i_core::partitions::{Notes, Table, Terms, Worker};
//! use n_and_i_core::{Instant, ServerTime};
//! # mod n_and_i {
//! #     pub fn random_worker_id() -> std::io::Result<n_and_i_core::WorkerId> {
//! #         let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
//! #         Ok(n_and_i_core::WorkerId::from_u128(u128::from(random) << 64))
//! #     }
//! # }
//!
//! let terms = Terms::new(Duration::from_secs(5), 251)?;
//! # let time = std::cell::Cell::new(Instant::ORIGIN);
//! # let clock = || time.replace(time.get().saturating_add(Duration::from_micros(1)));
//! # let sleep_until = |deadline: Instant| time.set(deadline.max(time.get()));
//! # let server_time =
//! #     || ServerTime::from_micros(1_800_000_000_000_000 + clock().as_nanos() / 1_000);
//! let id = n_and_i::random_worker_id()?;
//! let mut worker = Worker::new(id, Settings::new(terms).with_load_balancing(), clock());
//! let (mut table, mut notes) = (None, Notes::default()); // in your store
//!
//! let hold = loop {
//!     while let Some(output) = worker.poll_output() {
//!         match output {
//!             Output::Ask(request) => {
//!                 let at = server_time();
//!                 let mut answer = Table::answer(&mut table, terms, &request, at, Some(1));
//!                 notes.annotate(table.as_ref(), id, &mut answer);
//!                 worker.handle_answer(clock(), request.number, answer);
//!             }
//!             Output::AskView { number, request } => {
//!                 let reply = notes.answer(table.as_ref(), &request, server_time());
//!                 worker.handle_view_reply(clock(), number, reply);
//!             }
//!             // End the holds that this output contains. That is safe to do at once, because
//!             // every job in this example takes its own hold with `begin_hold`.
//!             Output::Revoke(holds) => {
//!                 for hold in holds {
//!                     worker.end_hold(clock(), hold);
//!                 }
//!             }
//!             Output::Report(diagnostic) => println!("{diagnostic:?}"),
//!             _ => {} // the other outputs need no action here
//!         }
//!     }
//!     if let Some(hold) = worker.begin_hold(clock(), 7) {
//!         break hold;
//!     }
//!     sleep_until(worker.poll_timeout().ok_or("it has stopped")?);
//!     worker.handle_timeout(clock());
//! };
//! assert!(worker.may_finish(clock(), &hold)); // ask this right before each side effect
//! worker.end_hold(clock(), hold);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Exclusive ownership depends on four requirements that the worker cannot check for you:
//!
//! - **Check each hold before you rely on it.** The worker does not emit [`Output::Revoke`] when
//!   its lease expires. So long-lived work must stop once [`Worker::is_live`] returns false, and
//!   all work must call [`Worker::may_finish`] before a side effect.
//! - **Use one monotonic clock.** Every `now` must come from the same clock with the same origin,
//!   and be read right before the call. The clock must keep counting while the system is suspended,
//!   as `n_and_i::boot_time` does. Never use the wall clock.
//! - **Give each `Worker` a new random id.** Two workers with the same id would own the same
//!   partitions. See [`WorkerId`] for how to generate one.
//! - **Match each answer to its request.** Close a connection after a request on it has timed out,
//!   or the late reply could be mistaken for the reply to the next request. Never pass a reply that
//!   was meant for an earlier `Worker` to a new one.

// The lease `Machine` knows which partitions the worker owns, but not which jobs are running. The
// `Placer` knows where partitions should be, but owns nothing. Neither depends on this module,
// which connects them with each other and with three more parts:
//
// | part | decides |
// |---|---|
// | `holds` | when a revoked partition is released |
// | `steering` | whether the worker drains |
// | `directory` | which other worker owns a partition, from the view |
//
// Every input that can change ownership goes through `Worker::input`. That method first applies
// the deadlines that have passed, then applies the input, and finally synchronises the parts with
// each other. As a result, a caller never sees the parts in an inconsistent state.

mod directory;
mod failures;
mod holds;
mod jobs;
mod lookups;
mod output;
mod planning;
mod reachability;
mod reports;
mod settings;
mod steering;
mod views;
mod windows;

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::partitions::placement::Placer;
use crate::partitions::{self, Answer, Machine, PartitionSet, Renewed, Terms};
use crate::time::Instant;
use crate::worker_id::WorkerId;
use directory::Directory;
use holds::Holds;
use reports::WorkReports;
use steering::Steering;
use views::ViewRequests;

#[doc(inline)]
pub use super::placement::{
    ByCount, Cause, Diagnostic as PlacementDiagnostic, Planned, Planning, Streak,
};
pub use directory::{Lookup, MAX_WAIT, Miss, Peer, Ticket};
pub use failures::{FailedWork, Impact};
pub use holds::Hold;
pub use lookups::Owner;
pub use output::{Diagnostic, Output, Purpose};
pub use reports::TaskCount;
pub use settings::{InvalidAddress, Settings};
pub use steering::{DrainError, DrainStep};
pub use windows::{Assignment, DrainWindow};

/// The id that every [gateway](Worker::gateway) uses. It is never sent in a request, and no member
/// has this id.
const GATEWAY_ID: WorkerId = WorkerId::from_u128(0);

/// The state machine of a whole worker. The [module](crate::partitions::worker) has an example.
///
/// # The methods of a first loop
///
/// Most methods are optional. A loop needs only these, in this order:
///
/// 1. **Create** the worker with [`new`](Self::new).
/// 2. **Perform its outputs.** After every input, call [`poll_output`] until it returns `None`.
///    [`Output`] says what to do with each.
/// 3. **Pass the store's replies in.** Report the result of a lease request with [`handle_answer`]
///    or [`handle_failure`], and the result of a view request with [`handle_view_reply`] or
///    [`handle_view_failure`].
/// 4. **Run each job under a hold**, which keeps the job's partition from moving to another worker.
///    Call [`begin_hold`] before the job, [`may_finish`] before each side effect, and [`end_hold`]
///    afterwards. A long job should wrap up once [`is_live`] returns `false`.
/// 5. **Sleep** until [`poll_timeout`] or the next input, and call [`handle_timeout`].
/// 6. **Shut down** with [`handle_leave`], and keep the loop running until
///    [`is_stopped`](Self::is_stopped).
///
/// # Optional methods
///
/// | to | use |
/// |---|---|
/// | balance by load | [`record_load`], [`declare_loads_as_time`](Self::declare_loads_as_time) |
/// | move work that keeps failing | [`record_failure`], [`record_success`] |
/// | find a partition's owner | [`owner_of`] |
/// | take the worker out of service, or put it back | [`handle_drain`], [`handle_resume`] |
/// | stop without waiting for jobs | [`handle_stop`] |
/// | compute load-balancing plans outside your lock | [`take_planning`](Self::take_planning) |
/// | wait for a refresh of the cached owners | [`cached_owner`](Self::cached_owner), [`begin_refresh`](Self::begin_refresh) |
/// | notice a peer that cannot be reached | [`record_unreachable`](Self::record_unreachable), [`record_reachable`](Self::record_reachable) |
/// | cancel a job on time | [`finish_by`](Self::finish_by) |
/// | keep a partition whose state cannot be saved | [`set_pinned`](Self::set_pinned) |
/// | run one job on all partitions | [`assignment`](Self::assignment) |
/// | report task counts, and failures of individual tasks | [`record_task_count`](Self::record_task_count), [`set_failed_work`](Self::set_failed_work) |
///
/// # Order of calls, and threads
///
/// You can pass an input at any time, even before you have polled the outputs of earlier inputs. If
/// jobs run on other threads, put the worker behind a single mutex, and never hold the lock during
/// a job or a request.
///
/// `Worker` is not `Clone`, because one copy would not know about the holds of the other.
///
/// [`handle_answer`]: Self::handle_answer
/// [`handle_failure`]: Self::handle_failure
/// [`handle_view_reply`]: Self::handle_view_reply
/// [`handle_view_failure`]: Self::handle_view_failure
/// [`handle_timeout`]: Self::handle_timeout
/// [`poll_timeout`]: Self::poll_timeout
/// [`begin_hold`]: Self::begin_hold
/// [`is_live`]: Self::is_live
/// [`may_finish`]: Self::may_finish
/// [`end_hold`]: Self::end_hold
/// [`owner_of`]: Self::owner_of
/// [`record_load`]: Self::record_load
/// [`record_failure`]: Self::record_failure
/// [`record_success`]: Self::record_success
/// [`handle_drain`]: Self::handle_drain
/// [`handle_resume`]: Self::handle_resume
/// [`handle_leave`]: Self::handle_leave
/// [`handle_stop`]: Self::handle_stop
/// [`poll_output`]: Self::poll_output
#[derive(Debug)]
pub struct Worker {
    settings: Settings,
    machine: Machine,
    holds: Holds,
    placer: Placer,
    steering: Steering,
    directory: Directory,
    /// The in-flight view requests of the placer and the directory.
    views: ViewRequests,
    /// The loads and failures that jobs have recorded for the placer.
    reports: WorkReports,
    /// The partitions that the load-balancing plan assigns to this worker, as last passed to the
    /// machine. `None` if there is no plan to follow, so that partitions are shared by count.
    planned: Option<PartitionSet>,
    /// How many partitions no member has room for, as last reported in [`Diagnostic::NoRoom`].
    without_room: u32,
    /// How many moves are postponed because their partitions are pinned, as last reported in
    /// [`Diagnostic::MovesPostponed`].
    postponed_moves: u32,
    /// The latest time that the caller has passed in. It never goes back.
    now: Instant,
    /// The value of `now` when the caller polled the latest lease request.
    asked_at: Instant,
    /// A deferred answer, with the number of its request. An answer is deferred if the caller
    /// passes it in with a time no later than `asked_at`, because the caller may then have read its
    /// clock before sending the request. Timing other workers' leases from such an early reading
    /// would be unsafe, so the answer is applied by the next input that has a later time.
    deferred_answer: Option<(u64, Answer)>,
    /// The queued revocations, diagnostics and `OwnersRefreshed` notifications. All other outputs
    /// are not queued here: `poll_output` takes them directly from the parts.
    outputs: VecDeque<Output>,
    /// The deadline in the latest [`Output::ScheduleAt`], so that only a change is emitted.
    scheduled: Option<Instant>,
}

impl Worker {
    /// Creates a worker and queues its first request. Choose `id` [at random](WorkerId), and never
    /// reuse it.
    pub fn new(id: WorkerId, settings: Settings, now: Instant) -> Self {
        let Settings { terms, standby, drain_timeout, weight, .. } = settings;
        let mut machine = Machine::new(id, terms, now, standby, drain_timeout);
        let mut placer = Placer::new(id, terms, settings.address.clone(), weight);
        if let Some(max) = settings.max_partitions {
            machine = machine.with_max_partitions(max);
            placer = placer.with_max_partitions(max);
        }
        if settings.address.is_some() {
            // A worker with an address receives forwarded requests, and those have to wait while
            // their partition is moving to it. To shorten that wait, poll the store more often
            // during a move.
            machine = machine.with_eager_polls();
        }
        let mut worker = Self {
            machine,
            holds: Holds::new(id, terms.partitions, drain_timeout),
            placer,
            steering: Steering::default(),
            directory: Directory::new(id, interval(terms)),
            views: ViewRequests::default(),
            reports: WorkReports::new(weight.is_some()),
            planned: None,
            without_room: 0,
            postponed_moves: 0,
            now,
            asked_at: now,
            deferred_answer: None,
            outputs: VecDeque::new(),
            scheduled: None,
            settings,
        };
        worker.settle();
        worker
    }

    /// Creates a worker that never joins the group, and only [looks up owners](Self::owner_of).
    ///
    /// A gateway counts as [stopped](Self::is_stopped) from the start, and sends only view
    /// requests.
    pub fn gateway(settings: Settings, now: Instant) -> Self {
        let mut worker = Self::new(GATEWAY_ID, settings, now);
        worker.handle_stop(now);
        worker
    }

    // ---- getters ----

    /// Returns the lease state machine, for monitoring.
    ///
    /// Do not start work based on its state: only a [hold](Self::begin_hold) keeps a partition from
    /// moving to another worker.
    pub const fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Returns the state machine of load balancing, for monitoring.
    pub const fn placer(&self) -> &Placer {
        &self.placer
    }

    /// Returns whether the worker was told to [drain](Self::handle_drain), and has not resumed
    /// since. It may still have partitions.
    pub const fn wants_drain(&self) -> bool {
        self.steering.wants_drain()
    }

    /// Returns the group's parameters.
    pub const fn terms(&self) -> Terms {
        self.settings.terms
    }

    /// Returns whether the worker has finished draining: it has released all its partitions, and
    /// takes no new ones until it resumes.
    ///
    /// In contrast, [`Machine::is_drained`] and [`wants_drain`](Self::wants_drain) are true from
    /// the start of the drain.
    pub const fn is_drained(&self) -> bool {
        self.steering.is_drained()
    }

    /// Returns whether the worker has stopped, which is final. It still answers
    /// [lookups](Self::owner_of).
    pub fn is_stopped(&self) -> bool {
        self.machine.is_stopped()
    }

    /// Returns how many partitions the worker keeps beyond its share, because they are
    /// [pinned](Self::set_pinned).
    pub const fn postponed_moves(&self) -> u32 {
        self.postponed_moves
    }

    // ---- inputs ----

    /// Handles the answer to [`Output::Ask`], or ignores it if that request is no longer in flight.
    ///
    /// Read `now` from the clock after the answer has arrived, because the worker uses it to work
    /// out when other workers' leases expire. If the clock has not advanced since the request was
    /// polled, the worker defers the answer until the next input that has a later time.
    pub fn handle_answer(&mut self, now: Instant, number: u64, answer: Answer) {
        if now <= self.asked_at && self.machine.in_flight() == Some(number) {
            // The worker counts from an answer's arrival until other workers' leases have certainly
            // expired. With a time from before the request, it would report their expiry too soon,
            // and the store would evict a worker that is still running. So keep the answer until
            // `input` sees a later time.
            self.deferred_answer.get_or_insert((number, answer));
        } else {
            self.handle_dated_answer(now, number, answer);
        }
    }

    /// Like [`handle_answer`](Self::handle_answer), but applies the answer immediately even if the
    /// clock has not advanced since the request. Use it if your clock may not advance during a
    /// request, as with virtual time.
    ///
    /// With this method, the worker cannot detect that you read `now` before the request was sent.
    /// Such a time makes other workers' leases appear to expire too soon, which can give a
    /// partition two owners.
    pub fn handle_dated_answer(&mut self, now: Instant, number: u64, answer: Answer) {
        self.input(now, |worker, now| worker.apply_answer(now, number, answer));
    }

    /// Handles the failure of an [`Output::Ask`] request. Set `is_persistent` for an error such as
    /// a wrong password, so that the worker backs off for longer.
    pub fn handle_failure(&mut self, now: Instant, number: u64, is_persistent: bool) {
        self.input(now, |worker, now| worker.machine.handle_failure(now, number, is_persistent));
    }

    /// Handles every deadline that has passed. Calling it early, late or twice never gives a
    /// partition two owners. But late calls and late answers can let the lease expire.
    pub fn handle_timeout(&mut self, now: Instant) {
        // The caller's timer has fired, so it must be set again. If it fired early, the deadline is
        // unchanged, and no new `ScheduleAt` would be emitted without this reset.
        self.scheduled = None;
        self.input(now, |worker, now| {
            worker.machine.handle_timeout(now);
            worker.expire_view_requests(now);
            worker.expire_failed_attempts(now);
        });
    }

    /// Pins these partitions, so that a rebalance leaves them with this worker. Replaces the
    /// previous set of pinned partitions.
    ///
    /// Pin a partition while moving it would lose its state, for example because saving the state
    /// fails. Do not pin a partition because its jobs fail.
    ///
    /// Pinning does not interrupt work: the partition stays live. If the group has no
    /// load-balancing plan, a rebalance only evens out the number of partitions per worker. The
    /// worker then gives up unpinned partitions in place of pinned ones, as long as it has any. If
    /// a pin does postpone a move, the move takes place at the first renewal after you unpin the
    /// partition.
    ///
    /// # Limits
    ///
    /// A pinned partition still leaves this worker in these cases:
    ///
    /// - The partition was already revoked when you pinned it.
    /// - The worker [drains](Self::handle_drain) or shuts down, or its lease expires.
    /// - The plan assigns other partitions to this worker, and the worker's
    ///   [limit](Settings::with_max_partitions) leaves no room for both those and the pinned one.
    ///
    /// In all these cases, the partition remains in the set of pinned partitions until you replace
    /// the set.
    #[doc(alias("unsaved", "dirty"))]
    pub fn set_pinned(&mut self, partitions: PartitionSet) {
        self.machine.set_pinned(partitions);
    }

    /// Takes the worker out of service. All its partitions move to the other workers, and it takes
    /// no new ones until you call [`handle_resume`](Self::handle_resume).
    ///
    /// The worker first [announces](Machine::handle_announced_drain) the drain, so that the other
    /// workers are ready to take the partitions. An operator can also drain and resume the worker,
    /// with the commands `n-and-i drain` and `n-and-i resume`.
    ///
    /// If `is_forced` is false, the worker resumes by itself if it turns out that no other member
    /// is left to do the work. That can happen when the last two workers drain at the same time.
    ///
    /// # Errors
    /// Fails if the worker is stopping, or if it is the group's last worker and `is_forced` is
    /// false.
    pub fn handle_drain(&mut self, now: Instant, is_forced: bool) -> Result<(), DrainError> {
        self.input(now, |worker, _| worker.steering.request_drain(is_forced, &worker.machine))
    }

    /// Ends a [drain](Self::handle_drain), so that the worker takes partitions again. Does nothing
    /// if there is none.
    pub fn handle_resume(&mut self, now: Instant) {
        self.input(now, |worker, _| worker.steering.request_resume());
    }

    /// Starts a graceful shutdown, which revokes every partition. If the worker [announces its
    /// stop](Settings::with_announced_stop), the partitions are revoked after the announcement, and
    /// otherwise immediately.
    ///
    /// Keep polling until the worker [has stopped](Self::is_stopped).
    #[doc(alias = "shutdown")]
    pub fn handle_leave(&mut self, now: Instant) {
        self.input(now, |worker, now| {
            worker.steering.handle_leave();
            if worker.settings.announces_stop() {
                worker.machine.handle_announced_leave(now);
            } else {
                worker.machine.handle_leave(now);
            }
        });
    }

    /// Stops the worker immediately, without releasing its partitions.
    ///
    /// Other workers get the partitions only after the lease has expired. Running jobs may use the
    /// time until then to finish, up to the [drain timeout](Settings::with_drain_timeout).
    #[doc(alias = "abort")]
    pub fn handle_stop(&mut self, now: Instant) {
        self.input(now, |worker, now| worker.machine.handle_stop(now));
    }

    // ---- outputs ----

    /// Returns the next output. Call this until it returns `None`.
    #[must_use = "the caller must perform every output"]
    pub fn poll_output(&mut self) -> Option<Output> {
        // When the last hold on a revoked partition ends, `end_hold` only records that fact. The
        // partition is released here instead, so that a single request can release all partitions
        // whose holds have ended since the previous poll.
        if let Some(drained) = self.holds.take_drained() {
            self.input(self.now, |worker, now| worker.machine.handle_finished_on(now, &drained));
        }
        self.poll_lease()
            .or_else(|| self.outputs.pop_front())
            .or_else(|| self.poll_placement_diagnostic())
            .or_else(|| self.poll_view_request())
            .or_else(|| self.poll_schedule())
    }

    /// Returns the deadline for calling [`handle_timeout`](Self::handle_timeout), or `None` once
    /// the worker has stopped and has no lookup to serve.
    ///
    /// The deadline may already be due if `end_hold` or a lookup has caused an output that you have
    /// not polled yet.
    #[must_use = "the caller must call `handle_timeout` at this time"]
    pub fn poll_timeout(&self) -> Option<Instant> {
        // A deferred answer is applied by the first input whose time is later than `asked_at`, so
        // ask for a timeout just after that.
        let deferred_at = if self.deferred_answer.is_some() {
            Some(self.asked_at.saturating_add(Duration::from_nanos(1)))
        } else {
            None
        };
        // The directory's next refresh may already be due, but it cannot start while the directory
        // has a request in flight. Returning that deadline would cause a busy loop.
        let directory =
            if self.views.is_looking_up() { None } else { self.directory.poll_timeout() };
        let deadlines = [
            self.machine.poll_timeout(),
            deferred_at,
            self.holds.poll_timeout(self.now),
            self.views.poll_timeout(),
            directory,
        ];
        // Ignore a deadline that has saturated at `Instant::MAX`, because the clock never reaches
        // it.
        deadlines.into_iter().flatten().min().filter(|deadline| *deadline < Instant::MAX)
    }

    /// Returns the lease machine's next output, translated for the caller.
    fn poll_lease(&mut self) -> Option<Output> {
        Some(match self.machine.poll_output()? {
            partitions::Output::Report(diagnostic) => Output::Report(Diagnostic::Lease(diagnostic)),
            partitions::Output::Own(lease) => Output::Own(lease.partitions),
            partitions::Output::Expire(reason) => Output::Expire(reason),
            partitions::Output::Ask(request) => {
                self.steering.handle_request(request.says);
                self.asked_at = self.now;
                Output::Ask(request)
            }
            // `ScheduleAt` is always the machine's last output. Drop it, because the worker has
            // other deadlines besides the machine's, and `poll_schedule` emits the earliest of them
            // all.
            partitions::Output::ScheduleAt(_) => return None,
        })
    }

    fn poll_placement_diagnostic(&mut self) -> Option<Output> {
        let diagnostic = self.placer.poll_diagnostic()?;
        Some(Output::Report(Diagnostic::Placement(diagnostic)))
    }

    /// Returns `ScheduleAt` if the deadline has changed since the caller last polled it.
    fn poll_schedule(&mut self) -> Option<Output> {
        let deadline = self.poll_timeout();
        if deadline == self.scheduled {
            return None;
        }
        self.scheduled = deadline;
        deadline.map(Output::ScheduleAt)
    }

    // ---- the wiring of the parts ----

    /// Applies the deadlines that have passed, runs `input`, and then synchronises the parts.
    fn input<T>(&mut self, now: Instant, input: impl FnOnce(&mut Self, Instant) -> T) -> T {
        self.now = self.now.max(now);
        // Expire the lease and update the holds before applying the input. Suppose that the lease
        // has run out, and the input is an answer that grants the same partitions again. Another
        // worker may have owned them in between. If the holds were updated only once, after both
        // steps, they would see no change and wrongly stay valid.
        self.machine.handle_tick(self.now);
        // Release the revoked partitions whose drain timeout has passed, even if jobs still run.
        if let Some(overdue) = self.holds.overdue(self.now) {
            let partitions = self.holds.cut_off(&overdue);
            if !partitions.is_empty() {
                self.report(Diagnostic::DrainTimedOut { partitions });
            }
            self.machine.handle_finished_on(self.now, &overdue);
        }
        self.follow_machine();
        // If the clock has advanced since the request, a deferred answer can now be applied.
        if now > self.asked_at
            && let Some((number, answer)) = self.deferred_answer.take()
        {
            self.apply_answer(self.now, number, answer);
            self.settle();
        }
        let output = input(self, self.now);
        self.settle();
        output
    }

    /// Passes an answer to the machine. If the answer is a renewal and its request is still in
    /// flight, passes it to the other parts first.
    fn apply_answer(&mut self, now: Instant, number: u64, answer: Answer) {
        if let Answer::Renewed(renewed) = &answer
            && self.machine.in_flight() == Some(number)
        {
            self.share_renewal(now, renewed);
        }
        self.machine.handle_answer(now, number, answer);
    }

    /// Passes a renewal to all parts other than the machine.
    fn share_renewal(&mut self, now: Instant, renewed: &Renewed) {
        if let Some(step) = self.steering.handle_renewal(renewed) {
            self.report(Diagnostic::Drain(step));
        }
        // Give the placer the recorded loads and failures first, so that it reacts to new failures
        // with this renewal.
        self.sample_if_due(now);
        self.placer.handle_renewal(now, renewed, self.steering.is_leaving());
        // The directory may have read this worker's own note from the store. Show that note to the
        // placer, which publishes it again if the stored address is wrong.
        if let Some(note) = self.directory.handle_renewal(now, renewed) {
            self.placer.handle_stored_note(&note);
        }
        self.views.handle_renewal();
    }

    /// Synchronises the parts after an input: passes the drain command and the plan to the machine,
    /// and then the machine's state to the holds.
    fn settle(&mut self) {
        // Apply the drain before the plan. A renewal that carries a drain command also empties the
        // worker's plan. If the machine saw the empty plan before it knew of the drain, it would
        // revoke every partition immediately, without announcing the drain.
        while let Some(step) = self.steering.apply(self.now, &mut self.machine) {
            self.report(Diagnostic::Drain(step));
        }
        let planned = self.placer.planned();
        self.machine.set_awaits_part(self.placer.awaits_part());
        if planned != self.planned.as_ref() {
            self.planned = planned.cloned();
            self.machine.handle_plan(self.now, self.planned.clone());
        }
        self.follow_machine();
        self.check_room();
        self.check_postponed_moves();
    }

    /// Emits a diagnostic if the number of moves that are postponed by pins has changed.
    fn check_postponed_moves(&mut self) {
        let partitions = self.machine.postponed_moves();
        if partitions != self.postponed_moves {
            self.postponed_moves = partitions;
            self.report(Diagnostic::MovesPostponed { partitions });
        }
    }

    /// Emits a diagnostic if the number of partitions that stay unowned because of the members'
    /// limits has changed.
    fn check_room(&mut self) {
        let partitions = match self.planned {
            _ if self.is_stopped() || self.steering.is_leaving() => 0,
            Some(_) => self.placer.without_room(),
            // Without a plan, the number of unowned partitions is estimated from the number of
            // members. When a whole group starts, not all members have joined yet, so the estimate
            // would briefly show a shortage. They usually join before this worker reaches its own
            // partition limit. So report a new shortage only once this worker has reached that
            // limit (`refuses_share`).
            None if self.without_room == 0 && !self.machine.refuses_share() => 0,
            None => self.machine.beyond_limits(),
        };
        if partitions > 0 {
            // Some partitions have no owner. If this worker is a standby, it should join now and
            // take them, instead of waiting to replace a member.
            self.machine.end_standby(self.now);
        }
        if partitions != self.without_room {
            self.without_room = partitions;
            self.report(Diagnostic::NoRoom { partitions });
        }
    }

    /// Updates the holds from the machine's state, and tells the caller of new revocations. Ends
    /// load balancing once the machine has stopped.
    fn follow_machine(&mut self) {
        let revoked = self.holds.follow(self.now, &self.machine);
        if !revoked.is_empty() {
            self.outputs.push_back(Output::Revoke(revoked));
        }
        if self.machine.is_stopped() {
            self.views.stop_placement();
        }
    }

    fn report(&mut self, diagnostic: Diagnostic) {
        self.outputs.push_back(Output::Report(diagnostic));
    }
}

/// Returns the interval of a group with these parameters.
fn interval(terms: Terms) -> Duration {
    Duration::from_millis(terms.interval_millis.into())
}
