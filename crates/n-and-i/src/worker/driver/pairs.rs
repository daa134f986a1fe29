//! The driver of the pairs protocol, on which the [legacy protocol](crate::legacy) also runs.
//!
//! This future is most of an idle worker's memory. So it pins its request and its timer in place
//! instead of boxing them, and uses blocks to drop values before it waits.
//!
//! In a shutdown, the worker drains: it waits for the consumer's running jobs, at most until the
//! drain deadline.

mod exchange;

use std::future::poll_fn;
use std::num::NonZeroU128;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use n_and_i_core::{
    AttemptId, Diagnostic, Failure, HandOffReply, Instant, Machine, News, Output, Rejected,
    WorkerId,
};

use super::Parts;
use super::publisher::{Publisher, WaitNotice};
use crate::ownership::{Lease, LeaseGrant, Reason, Tasks};
use crate::registry::{IdempotencyKey, Registered, RegistrationError, Registry, Warning, random};
use crate::runtime::Runtime;
use crate::telemetry::events::HandOffRole;
use crate::worker::mailbox::DriverCommand;

use exchange::{PairsReply, PendingRequest, Sender, send};

/// Runs the worker until it has stopped.
#[expect(clippy::manual_async_fn, reason = "an `async fn` would keep its arguments twice")]
pub(super) fn drive<R: Registry, T: Runtime>(
    parts: &mut Parts<R, T>,
    announces_stop: bool,
) -> impl Future<Output = ()> + Send {
    async move {
        let hub = Arc::clone(&parts.publisher.hub);
        let mut state = DriverState { drain_by: NEVER, ..DriverState::default() };
        // What a successor needs to take this worker's place, if the worker has left one.
        let left;
        {
            let group = &hub.group;
            let start = hub.time.now();
            let mut machine = Machine::standing_by(group.timing(), start, group.standby())
                .with_announced_stop(announces_stop);
            let mut in_flight = pin!(None);
            let mut wake_at = Instant::ORIGIN;
            let mut sleep = pin!(None);
            loop {
                while let Some(output) = machine.poll_output() {
                    if let Output::ScheduleAt(time) = output {
                        sleep.set(None);
                        wake_at = time;
                    } else if matches!(output, Output::Expire(_)) && machine.lease().is_some() {
                        // While the group's size changes, the machine ends the lease, and then
                        // yields one on what the old and the new pair have in common. In the legacy
                        // protocol that can be some partitions, whose work must go on. So skip this
                        // expiry, and let the `Yield` that follows publish the change.
                    } else if state.handle_output(&mut parts.publisher, output) {
                        in_flight.set(None);
                    }
                }
                if machine.is_stopped() {
                    break;
                }
                parts.publisher.log_wait_notice();
                if let Some(lease) = machine.lease() {
                    DriverState::renew(&mut parts.publisher, &lease);
                } else if let Some(until) = machine.drain_until() {
                    state.extend_drain(until);
                }
                {
                    let until = state.drain_by.min(wake_at);
                    let remaining = until.saturating_duration_since(hub.time.now());
                    // The runtime's timer may stand still during a system suspend, while the clock
                    // goes on. So an overdue timer is replaced by one that fires at once.
                    if sleep.is_none() || remaining.is_zero() {
                        sleep.set(Some(parts.runtime.sleep(remaining)));
                    }
                }

                let event = poll_fn(|cx| {
                    parts.publisher.set_polled(true);
                    if let Poll::Ready(command) = parts.publisher.poll_command(cx) {
                        return Poll::Ready(PairsEvent::Command(command));
                    }
                    // Send only after checking for commands: a worker that is stopping must not
                    // register.
                    if let Some(pending) = state.pending.take() {
                        let registry = &parts.registry;
                        match state.identify(&mut parts.publisher, registry, pending) {
                            Ok(sender) => {
                                in_flight.set(Some(send(registry, &hub.group, sender, pending)));
                            }
                            Err(error) => return Poll::Ready(PairsEvent::Answer(Err(error))),
                        }
                    }
                    let event = next_event(cx, in_flight.as_mut(), sleep.as_mut());
                    parts.publisher.set_polled(event.is_ready());
                    event
                });
                let event = event.await;
                // Read the clock after the wait, because the process may have been frozen
                // meanwhile.
                let now = hub.time.now();
                match event {
                    PairsEvent::Timeout => {
                        sleep.set(None);
                        machine.handle_timeout(now);
                        if state.drain_by <= now {
                            // The jobs have missed the drain deadline, so the shutdown goes on
                            // without them.
                            state.draining = None;
                            state.drain_by = NEVER;
                            machine.handle_drained(now);
                        }
                    }
                    PairsEvent::Answer(answer) => {
                        in_flight.set(None);
                        parts.publisher.meter.answered(now);
                        if let Some(attempt) = machine.in_flight() {
                            state.answer(&mut parts.publisher, &mut machine, now, attempt, answer);
                            machine.handle_timeout(now);
                        }
                    }
                    PairsEvent::Command(DriverCommand::Leave) => {
                        // The machine expects a `handle_drained` after each lease that it ends, but
                        // this driver gets `Drained` only in the shutdown. Make up for earlier
                        // rebalances now. Otherwise the machine would suspect that `Drained` is
                        // about one of those, and stop without a hand-off. This is safe, because
                        // `Drained` will cover the jobs of all leases.
                        machine.handle_drained(now);
                        machine.handle_leave(now);
                    }
                    PairsEvent::Command(DriverCommand::Drained) => {
                        state.end_drain(now);
                        machine.handle_drained(now);
                    }
                    PairsEvent::Command(DriverCommand::Stop) => machine.handle_stop(now),
                }
            }
            left = machine.left();
        }
        if let Some((id, left)) = state.id().zip(left) {
            // Leave the place in the registry for a successor. This is best effort, so a forced
            // stop cancels it, and so does a short timeout: the gap.
            let mut release = pin!(parts.registry.release(&hub.group, id, left));
            let mut limit = pin!(parts.runtime.sleep(hub.group.timing().gap_length()));
            poll_fn(|cx| poll_release(cx, &mut parts.publisher, release.as_mut(), limit.as_mut()))
                .await;
        }
    }
}

/// Polls `release`, the request that stores the worker's place, until it ends, `limit` passes or
/// the stop is forced. Reports the hand-off only in the first case.
fn poll_release(
    cx: &mut Context<'_>,
    publisher: &mut Publisher,
    release: Pin<&mut impl Future<Output = ()>>,
    limit: Pin<&mut impl Future<Output = ()>>,
) -> Poll<()> {
    publisher.set_polled(true);
    if release.poll(cx).is_ready() {
        publisher.hand_off(HandOffRole::HandedOver);
        return Poll::Ready(());
    }
    if limit.poll(cx).is_ready() || publisher.poll_forced_stop(cx).is_ready() {
        return Poll::Ready(());
    }
    publisher.set_polled(false);
    Poll::Pending
}

/// What has woken the driver.
enum PairsEvent {
    Answer(Result<PairsReply, RegistrationError>),
    Timeout,
    Command(DriverCommand),
}

/// Polls the request in flight, and then the timer.
fn next_event(
    cx: &mut Context<'_>,
    in_flight: Pin<&mut Option<impl Future<Output = Result<PairsReply, RegistrationError>>>>,
    sleep: Pin<&mut Option<impl Future<Output = ()>>>,
) -> Poll<PairsEvent> {
    if let Some(in_flight) = in_flight.as_pin_mut()
        && let Poll::Ready(answer) = in_flight.poll(cx)
    {
        return Poll::Ready(PairsEvent::Answer(answer));
    }
    if let Some(sleep) = sleep.as_pin_mut()
        && sleep.poll(cx).is_ready()
    {
        return Poll::Ready(PairsEvent::Timeout);
    }
    Poll::Pending
}

/// A deadline that never passes.
const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// The driver's state outside the machine.
#[derive(Default)]
struct DriverState {
    /// The worker's id, which is drawn for the first request. Non-zero, so that the `Option` takes
    /// no extra space.
    id: Option<NonZeroU128>,
    /// The key by which the registry recognizes a repeated registration, if it can. Drawn when a
    /// request needs one, and kept while the worker owns tasks: see `replace_key_if_idle`.
    key: Option<IdempotencyKey>,
    /// The request to send at the next poll.
    pending: Option<PendingRequest>,
    /// Whether the request in flight is a hand-off message.
    is_hand_off: bool,
    /// Whether the worker has logged that it is a standby, which it does only once.
    stands_by: bool,
    /// A bit for each kind of registry warning that was logged.
    warned: u8,
    /// The drain deadline during a graceful shutdown, and otherwise [`NEVER`].
    drain_by: Instant,
    /// The lease whose jobs a graceful shutdown waits for.
    draining: Option<Lease<()>>,
    /// The error behind the failure that the machine is about to report.
    error: Option<Arc<RegistrationError>>,
}

impl DriverState {
    /// Applies one output of the machine. Returns `true` for a new request, which cancels the one
    /// in flight.
    fn handle_output(&mut self, publisher: &mut Publisher, output: Output) -> bool {
        let pending = match output {
            Output::Register { not_after, .. } => PendingRequest::Register { not_after },
            Output::HandOff { message, .. } => PendingRequest::HandOff(message),
            Output::Yield(lease) => {
                Self::own(publisher, &lease);
                return false;
            }
            Output::Expire(reason) => {
                self.own_nothing(publisher, reason.into());
                return false;
            }
            Output::Report(diagnostic) => {
                self.report(publisher, diagnostic);
                return false;
            }
            _ => return false,
        };
        self.pending = Some(pending);
        true
    }

    /// Turns a diagnostic of the machine into log events, metrics and the worker's status.
    fn report(&mut self, publisher: &mut Publisher, diagnostic: Diagnostic) {
        match diagnostic {
            Diagnostic::RegistrationFailed { attempt, delay, .. } => {
                let error = self.error.take();
                let error = error.unwrap_or_else(|| Arc::new(RegistrationError::NoAnswer));
                publisher.fail(error, attempt, delay);
            }
            Diagnostic::LeaseExpired { .. } => publisher.meter.lease_expired(),
            Diagnostic::ClockStepped { .. } => publisher.meter.clock_stepped(),
            Diagnostic::RegistrationCompleted { replicas, .. } => {
                publisher.meter.succeeded(replicas);
                publisher.hub.set_renewed(replicas);
                publisher.update_wait_notice(WaitNotice::Due);
            }
            _ => {}
        }
        publisher.reporter().report(diagnostic);
    }

    /// Records that a request starts, and returns the worker's id and key, which are generated on
    /// first use.
    fn identify(
        &mut self,
        publisher: &mut Publisher,
        registry: &impl Registry,
        pending: PendingRequest,
    ) -> Result<Sender, RegistrationError> {
        self.is_hand_off = matches!(pending, PendingRequest::HandOff(_));
        if !self.is_hand_off {
            publisher.meter.sent(&publisher.hub.time);
        }
        let id = match self.id {
            Some(id) => id,
            None => *self.id.insert(NonZeroU128::MIN.saturating_add(random()?)),
        };
        if self.key.is_none() && registry.recognizes_repeats() {
            self.key = Some(IdempotencyKey::random()?);
        }
        Ok(Sender { worker: WorkerId::from_u128(id.get()), key: self.key })
    }

    /// Gives the next registration a new key, unless the worker owns tasks.
    ///
    /// Processes that were restored from one memory snapshot have the same key, so the registry
    /// would take them for one worker, and give them the same index for ever. Each of them starts
    /// without a lease, because the snapshot's has expired, so each draws its own key here.
    ///
    /// Call this only after a reply. Before that, the registration may have to be repeated with the
    /// same key.
    fn replace_key_if_idle(&mut self, machine: &Machine) {
        if machine.lease().is_none() {
            self.key = None;
        }
    }

    /// Returns the worker's id, or `None` before the first request.
    fn id(&self) -> Option<WorkerId> {
        self.id.map(|id| WorkerId::from_u128(id.get()))
    }

    /// Applies the reply to a hand-off message.
    fn handle_hand_off(
        &mut self,
        publisher: &mut Publisher,
        machine: &mut Machine,
        now: Instant,
        attempt: AttemptId,
        reply: HandOffReply,
    ) {
        let Ok(place_of) = machine.handle_hand_off(now, attempt, reply) else { return };
        // A standby does not register, so this reply must make it pass its readiness probe, or a
        // rolling update would wait for it for ever. The exception is a reply without `counts` of
        // registrations, which means that there is no established group. The registry has then
        // written nothing, so it is too early to tell whether it accepts this worker's writes.
        if !matches!(reply.news, News::NoPlace { counts: None, .. }) {
            publisher.hub.set_ready();
        }
        // A successor takes over the id of the worker whose place it takes. A worker that got no
        // place is a standby, unless the machine has given up waiting and queued a registration.
        if let Some(place_of) = place_of {
            self.id = NonZeroU128::new(place_of.as_u128());
            publisher.hand_off(HandOffRole::TookOver);
        } else if matches!(reply.news, News::NoPlace { .. })
            && machine.in_flight().is_none()
            && !self.stands_by
        {
            self.stands_by = true;
            publisher.hand_off(HandOffRole::StandingBy);
        }
    }

    /// Passes the result of the request in flight to the machine.
    fn answer(
        &mut self,
        publisher: &mut Publisher,
        machine: &mut Machine,
        now: Instant,
        attempt: AttemptId,
        answer: Result<PairsReply, RegistrationError>,
    ) {
        let error = match answer {
            Ok(PairsReply::HandOff(reply)) => {
                return self.handle_hand_off(publisher, machine, now, attempt, reply);
            }
            Ok(PairsReply::Counted(Registered { reply, refused, warning })) => {
                if let Some(warning) = warning {
                    self.warn_once(publisher, warning);
                }
                publisher.refuses(refused);
                match machine.handle_reply(now, attempt, reply) {
                    Err(Rejected::InvalidReply(invalid)) => invalid.into(),
                    // The reply arrived after its timeout.
                    Err(_) => return,
                    Ok(()) => return self.replace_key_if_idle(machine),
                }
            }
            Err(error) => error,
        };
        // `Unknown` means that the registry may have counted the request. It becomes `Repeatable`,
        // which allows a retry in the same interval, only if the registry would not count the
        // worker twice.
        let failure = match error.failure() {
            // With partitions, this driver runs the legacy protocol. That counts each worker's id
            // only once per interval, so any request may be repeated.
            Failure::Unknown if publisher.hub.group.partitions().is_some() => Failure::Repeatable,
            Failure::Unknown if self.key.is_some() => error.idempotent_failure(),
            failure => failure,
        };
        if self.is_hand_off && matches!(error, RegistrationError::Configuration(_)) {
            publisher.reporter().hand_off_failed(&error);
        }
        // The machine reports a failure without its cause, so `self.error` keeps the cause until
        // that report. Keep it only if a report will come, or it would be logged for a later
        // failure. None comes for a request that has already timed out. Nor does one come for a
        // failed hand-off, unless the running group has another interval or partition count
        // (`Mismatch`).
        let should_report = !self.is_hand_off || matches!(failure, Failure::Mismatch { .. });
        if machine.handle_failure(now, attempt, failure).is_ok() && should_report {
            self.error = Some(Arc::new(error));
        }
    }

    /// Logs a warning of the registry, unless one of its kind was logged before.
    fn warn_once(&mut self, publisher: &Publisher, warning: Warning) {
        let bit = match warning {
            Warning::ClockSetBack { .. } => 0b01,
            Warning::TwoPrimaries => 0b10,
        };
        if self.warned & bit == 0 {
            self.warned |= bit;
            publisher.reporter().warn(warning);
        }
    }

    /// Publishes a lease from the machine, or makes the consumer idle if that lease gives it no
    /// tasks, as while the group's size changes.
    fn own(publisher: &mut Publisher, lease: &n_and_i_core::Lease) {
        let group = &publisher.hub.group;
        match Tasks::from_share(lease.share, group.partitions()) {
            Ok(tasks) => drop(publisher.own(LeaseGrant::from_pairs(lease, tasks))),
            Err(reason) => drop(publisher.own_nothing(reason)),
        }
    }

    /// Ends the consumer's lease. In a shutdown, also starts to wait for its work to drain.
    fn own_nothing(&mut self, publisher: &mut Publisher, reason: Reason) {
        let before = publisher.own_nothing(reason);
        if reason == Reason::Stopped {
            let drain_by = before.as_ref().map(|lease| lease.drain_window().deadline());
            // Without a lease there are no jobs to wait for, so the deadline is in the past.
            self.drain_by = drain_by.unwrap_or(Instant::ORIGIN);
            self.draining = before;
        }
    }

    /// Moves the drain deadline of a graceful shutdown, for the driver's timer and for the
    /// consumer's lease.
    fn extend_drain(&mut self, until: Instant) {
        if let Some(lease) = &self.draining {
            self.drain_by = until;
            lease.drain_deadline().set(until);
        }
    }

    /// Ends the wait for the consumer's jobs, and moves their deadline to `now`, because another
    /// worker may take the tasks from now on.
    fn end_drain(&mut self, now: Instant) {
        self.extend_drain(now);
        self.draining = None;
        self.drain_by = NEVER;
    }

    /// Extends the consumer's lease, or replaces it if the consumer has already seen it expire.
    fn renew(publisher: &mut Publisher, renewed: &n_and_i_core::Lease) {
        if !publisher.renew(renewed.ends, renewed.drain_until) {
            Self::own(publisher, renewed);
        }
    }
}
