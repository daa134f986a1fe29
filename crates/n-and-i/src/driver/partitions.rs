//! The driver of the partitions protocol.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use n_and_i_core::partitions::{self, Answer, Diagnostic, Machine, Output, Request};
use n_and_i_core::{Instant, WorkerId};

use super::side::Side;
use super::worker::{WaitNotice, Worker};
use super::{Event, Parts, next_event};
use crate::config::{Group, Refused, Terms};
use crate::mailbox::Command;
use crate::ownership::{Ended, Granted, Lease, Reason, Tasks};
use crate::registry::{RegistrationError, Registry, random};
use crate::runtime::Runtime;
use crate::telemetry::events::HandOffRole;

/// Runs the worker until it has stopped, and then serves its last lookups.
pub(super) async fn drive<R: Registry, T: Runtime>(mut parts: Parts<R, T>) {
    let side = lease_loop(&parts.registry, &parts.runtime, &mut parts.worker).await;
    if let Some(side) = side {
        let time = parts.worker.mailbox.time.clone();
        drop(parts.worker);
        side.linger(time).await;
    }
}

async fn new_id(runtime: &impl Runtime, worker: &mut Worker) -> WorkerId {
    let interval = worker.mailbox.group.interval();
    loop {
        match random() {
            Ok(number) => return WorkerId::from_u128(number.max(1)),
            Err(error) => worker.fail(Arc::new(error), 1, interval),
        }
        runtime.sleep(interval).await;
    }
}

/// Runs the machine until it has stopped. Returns the side loop if the worker has needed one.
async fn lease_loop<'a>(
    registry: &'a impl Registry,
    runtime: &impl Runtime,
    worker: &mut Worker,
) -> Option<Side<'a>> {
    let mailbox = Arc::clone(&worker.mailbox);
    let (group, start) = (&mailbox.group, mailbox.time.now());
    let id = new_id(runtime, worker).await;
    let mut side = Side::start(&mailbox, registry, id);
    let (terms, standby) = (group.terms().into(), group.standby());
    let mut machine = Machine::new(id, terms, start, standby, group.time_to_finish());
    let mut state = DriverState::default();
    let mut in_flight = pin!(None);
    let (mut wake_at, mut sleep) = (Instant::ORIGIN, pin!(None));
    loop {
        while let Some(output) = machine.poll_output() {
            match output {
                Output::ScheduleAt(time) => {
                    sleep.set(None);
                    wake_at = time;
                }
                Output::Ask(request) => {
                    in_flight.set(None);
                    state.pending = Some(request);
                }
                Output::Own(lease) if registry.may_own(id) => state.own(worker, &lease),
                Output::Own(_) => state.own_nothing(worker, partitions::Reason::Rebalancing),
                Output::Expire(reason) => state.own_nothing(worker, reason),
                Output::Report(diagnostic) => state.report(worker, diagnostic),
                _ => {}
            }
        }
        if machine.is_stopped() {
            return side;
        }
        worker.log_wait_notice();
        state.renew(worker, &machine, || registry.may_own(id));
        if machine.finish_by().is_some() && state.draining.is_empty() {
            // Every drain window has closed, so release the revoked partitions.
            machine.handle_finished(mailbox.time.now());
            continue;
        }
        let left = wake_at.saturating_duration_since(mailbox.time.now());
        // The timer may have stopped during a system suspend.
        if sleep.is_none() || left.is_zero() {
            sleep.set(Some(runtime.sleep(left)));
        }

        let event = poll_fn(|cx| {
            worker.set_polled(true);
            if let Poll::Ready(command) = worker.poll_command(cx) {
                return Poll::Ready(Event::Command(command));
            }
            let has_to_finish = !state.draining.is_empty() || machine.finish_by().is_some();
            if has_to_finish && mailbox.has_finished() {
                return Poll::Ready(Event::Command(Command::Drained));
            }
            let finished = mailbox.take_drained(machine.giving());
            if !finished.is_empty() {
                return Poll::Ready(Event::Finished(finished));
            }
            if let Some(request) = state.pending.take() {
                worker.meter.sent(&mailbox.time);
                in_flight.set(Some(registry.lease(group, request)));
            }
            let event = next_event(cx, in_flight.as_mut(), sleep.as_mut());
            side = side.take().or_else(|| Side::start(&mailbox, registry, id));
            // The lease goes first.
            if let Some(side) = side.as_mut().filter(|_| event.is_pending()) {
                side.poll(cx);
            }
            worker.set_polled(event.is_ready());
            event
        });
        let event = event.await;
        // Read the clock after the wait, because the process may have been frozen meanwhile.
        let now = mailbox.time.now();
        state.now = now;
        match event {
            Event::Timeout => {
                sleep.set(None);
                machine.handle_timeout(now);
            }
            Event::Answer(answer) => {
                in_flight.set(None);
                worker.meter.answered(now);
                if let (Some(side), Ok(Answer::Renewed(renewed))) = (&side, &answer) {
                    side.handle_renewal(now, renewed);
                }
                if let Some(number) = machine.in_flight() {
                    state.answer(worker, &mut machine, number, answer);
                    if machine.is_stopped() {
                        // Everything is released, or the lease was cut short.
                        state.set_drain_deadlines(now);
                    }
                }
            }
            Event::Command(Command::Leave) => machine.handle_leave(now),
            Event::Command(Command::Drained) => {
                // Close the drain windows before the partitions are released.
                state.set_drain_deadlines(now);
                state.draining.clear();
                machine.handle_finished(now);
            }
            Event::Command(Command::Stop) => machine.handle_stop(now),
            Event::Finished(finished) => machine.handle_finished_on(now, &finished),
        }
    }
}

/// The driver's state outside the machine.
#[derive(Default)]
struct DriverState {
    /// The time of the latest event.
    now: Instant,
    pending: Option<Request>,
    /// The error behind the failure that the machine is about to report.
    error: Option<RegistrationError>,
    /// Whether the latest reply was `NewEra`. Two in a row count as an error.
    saw_new_era: bool,
    /// Superseded leases that are still draining, each with the time at which its drain timeout expires.
    draining: Vec<(Lease<()>, Instant)>,
}

impl DriverState {
    fn answer(
        &mut self,
        worker: &mut Worker,
        machine: &mut Machine,
        number: u64,
        answer: Result<Answer, RegistrationError>,
    ) {
        let group = &worker.mailbox.group;
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => {
                let is_persistent = matches!(error, RegistrationError::Configuration(_));
                self.error = Some(error);
                return machine.handle_failure(self.now, number, is_persistent);
            }
        };
        let is_repeated = std::mem::replace(&mut self.saw_new_era, false);
        match &answer {
            Answer::Renewed(renewed) => {
                let refused = renewed
                    .refused
                    .map(|(workers, terms)| Refused { workers, terms: public_terms(terms) });
                worker.refuses(refused);
            }
            Answer::Occupied { is_older: true, .. } => self.error = Some(RegistrationError::Older),
            Answer::Occupied { terms, .. } => self.error = Some(mismatch(group, *terms)),
            Answer::Stale => {
                let reason = "a newer request of this worker was answered before";
                self.error = Some(RegistrationError::NotExecuted(reason.into()));
            }
            Answer::NewEra { .. } => {
                self.saw_new_era = true;
                let reason = "the registry has lost its data again before it answered; see that it keeps them, and that all \
                              requests reach the same one";
                self.error = is_repeated.then(|| RegistrationError::NotExecuted(reason.into()));
            }
            _ => {}
        }
        if let Err(error) = answer.check(machine.terms()) {
            self.error = Some(RegistrationError::Unknown(error.into()));
        }
        machine.handle_answer(self.now, number, answer);
    }

    fn own(&mut self, worker: &mut Worker, lease: &partitions::Lease) {
        let group = &worker.mailbox.group;
        let by = self.now.saturating_add(worker.mailbox.time_to_finish());
        let granted = Granted {
            tasks: Tasks::partitions(&lease.partitions, group.partitions().unwrap_or_default()),
            token: lease.token,
            ends: lease.ends,
            drain_until: lease.drain_until,
        };
        if let Some(Ended::Extended(lease) | Ended::Lost(lease)) = worker.own(granted) {
            self.draining.push((lease, by));
        }
    }

    /// Copies the machine's deadlines to the consumer's leases. Replaces a lease that the consumer has seen
    /// expire.
    fn renew(&mut self, worker: &mut Worker, machine: &Machine, may_own: impl Fn() -> bool) {
        if let Some(lease) = machine.lease()
            && (worker.owns_nothing() || !worker.renew(lease.ends, lease.drain_until))
            && may_own()
        {
            self.own(worker, &lease);
        }
        self.set_drain_deadlines(machine.leased_until());
    }

    fn own_nothing(&mut self, worker: &mut Worker, reason: partitions::Reason) {
        let by = self.now.saturating_add(match reason {
            partitions::Reason::Stopped => worker.mailbox.group.time_to_finish(),
            _ => worker.mailbox.time_to_finish(),
        });
        let reason = match reason {
            partitions::Reason::Starting => Reason::Starting,
            partitions::Reason::NoPartition => Reason::NoPartition,
            partitions::Reason::Expired => Reason::Expired,
            partitions::Reason::Stopped => Reason::Stopped,
            _ => Reason::Rebalancing,
        };
        self.draining.extend(worker.own_nothing(reason).map(|lease| (lease, by)));
    }

    /// Moves every open drain window's deadline to `until`, capped by its drain timeout.
    fn set_drain_deadlines(&mut self, until: Instant) {
        let now = self.now;
        // Never reopen a closed window: another worker may have owned the tasks meanwhile.
        self.draining.retain(|(lease, _)| now < lease.drain_window().deadline());
        for (lease, by) in &self.draining {
            lease.drain_deadline().set(until.max(now).min(*by));
        }
    }

    fn report(&mut self, worker: &mut Worker, diagnostic: Diagnostic) {
        match diagnostic {
            Diagnostic::Renewed { members } => {
                worker.mailbox.set_renewed(Some(members));
                worker.update_wait_notice(WaitNotice::Due);
                worker.meter.succeeded(Some(members));
                worker.reporter().renewed(members);
            }
            Diagnostic::StandsBy => {
                worker.update_wait_notice(WaitNotice::Logged);
                worker.hand_off(HandOffRole::StandingBy);
            }
            Diagnostic::TookOver => worker.hand_off(HandOffRole::TookOver),
            Diagnostic::HandedOver => worker.hand_off(HandOffRole::HandedOver),
            Diagnostic::NewEra => {
                worker.update_wait_notice(WaitNotice::AwaitingReply);
                worker.reporter().data_lost();
            }
            Diagnostic::LeaseExpired { after } => {
                worker.meter.lease_expired();
                worker.reporter().lease_expired(after);
                // The same input may bring a new lease on the same partitions. It must not revive this one.
                self.own_nothing(worker, partitions::Reason::Expired);
            }
            Diagnostic::Failed { attempt, delay } => {
                let error = self.error.take().unwrap_or(RegistrationError::NoAnswer);
                worker.fail(Arc::new(error), attempt, delay);
            }
            _ => {}
        }
    }
}

fn public_terms(terms: partitions::Terms) -> Terms {
    let interval = std::time::Duration::from_millis(terms.interval_millis.into());
    Terms::new(interval, i32::try_from(terms.partitions).ok().filter(|&count| count > 0))
}

fn mismatch(group: &Group, theirs: partitions::Terms) -> RegistrationError {
    RegistrationError::Mismatch { own: group.terms(), group: public_terms(theirs) }
}
