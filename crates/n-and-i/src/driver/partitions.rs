//! The driver of the partitions protocol.

mod state;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use n_and_i_core::partitions::{self, Answer, Machine, Output};
use n_and_i_core::{Instant, WorkerId};

use super::side::Side;
use super::steering::Steering;
use super::worker::Worker;
use super::{Event, Parts, next_event};
use crate::mailbox::Command;
use crate::registry::{Registry, random};
use crate::runtime::Runtime;
use state::DriverState;

/// More than it takes to plan for a large group.
const PLANNING_TIME: Duration = Duration::from_millis(50);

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
    if let Some(id) = runtime.simulated_id() {
        return id;
    }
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
    let mut steering = Steering::new(&mailbox, registry, id);
    let (terms, standby) = (group.terms().into(), group.standby());
    let mut machine = Machine::new(id, terms, start, standby, group.time_to_finish());
    let mut state = DriverState::new(start);
    let mut in_flight = pin!(None);
    let (mut wake_at, mut sleep) = (Instant::ORIGIN, pin!(None));
    loop {
        steering.apply(state.now, &mut machine);
        while let Some(output) = machine.poll_output() {
            match output {
                Output::ScheduleAt(time) => {
                    sleep.set(None);
                    wake_at = time;
                }
                Output::Ask(request) => {
                    in_flight.set(None);
                    steering.handle_request(&request);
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
            let mut event = next_event(cx, in_flight.as_mut(), sleep.as_mut());
            side = side.take().or_else(|| Side::start(&mailbox, registry, id));
            // The lease goes first.
            if let Some(side) = side.as_mut().filter(|_| event.is_pending()) {
                side.poll(cx);
            }
            if event.is_pending() {
                let is_idle = in_flight.is_none()
                    && mailbox.time.now().saturating_add(PLANNING_TIME) < wake_at;
                event = steering.poll(cx, is_idle).map(|()| Event::Steered);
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
                if let Ok(Answer::Renewed(renewed)) = &answer {
                    let note = side.as_ref().and_then(|side| side.handle_renewal(now, renewed));
                    steering.handle_renewal(now, renewed, note.as_ref());
                }
                state.answer(worker, &mut machine, answer);
            }
            Event::Command(Command::Leave) => machine.handle_leave(now),
            Event::Command(Command::Drained) => state.finish(&mut machine),
            Event::Command(Command::Stop) => machine.handle_stop(now),
            Event::Finished(finished) => machine.handle_finished_on(now, &finished),
            Event::Steered => {}
        }
    }
}
