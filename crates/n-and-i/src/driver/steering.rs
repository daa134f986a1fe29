//! Passes plans and drain commands on to the lease machine.

mod last_worker;

use std::mem::replace;
use std::task::{Context, Poll};

use n_and_i_core::partitions::{Machine, Renewed, Request};
use n_and_i_core::placement::Note;
use n_and_i_core::{Instant, WorkerId};

use super::placement::Placement;
use crate::mailbox::{Drain, Mailbox};
use crate::registry::{Registry, wire};
use crate::telemetry::events::Reporter;
use last_worker::LastWorkerCheck;

pub(super) struct Steering<'a, R> {
    mailbox: &'a Mailbox,
    registry: &'a R,
    id: WorkerId,
    placement: Option<Box<Placement<'a, R>>>,
    /// Whether the store's schema predates plans. It would grant again whatever the worker declines.
    ignores_plans: bool,
    /// The drain as the machine knows it.
    drain: Drain,
    /// The stamp of the latest command from outside. Each is obeyed once, so a handle can override it.
    obeyed: u64,
    last_worker: LastWorkerCheck,
}

impl<'a, R: Registry> Steering<'a, R> {
    pub(super) fn new(mailbox: &'a Mailbox, registry: &'a R, id: WorkerId) -> Self {
        let placement = Placement::start(mailbox, registry, id);
        Self {
            mailbox,
            registry,
            id,
            placement,
            ignores_plans: false,
            drain: Drain::default(),
            obeyed: 0,
            last_worker: LastWorkerCheck::Idle,
        }
    }

    pub(super) fn handle_request(&mut self, request: &Request) {
        self.last_worker.handle_request(request.says);
    }

    /// `note` is the worker's stored note, if a lookup has just read it.
    pub(super) fn handle_renewal(&mut self, now: Instant, renewed: &Renewed, note: Option<&Note>) {
        self.confirm_drain(now, renewed);
        // A command that the store has lost stays in force.
        if let Some(command) = &renewed.advice.command
            && replace(&mut self.obeyed, command.stamp) != command.stamp
        {
            self.mailbox.request_drain(command.drain);
        }
        if self.placement.is_none() {
            self.placement = Placement::start(self.mailbox, self.registry, self.id);
        }
        if let Some(placement) = &mut self.placement {
            self.ignores_plans = renewed.version == Some(wire::outdated_schema());
            placement.handle_renewal(now, renewed);
            if let Some(note) = note {
                placement.handle_stored_note(note);
            }
        }
    }

    fn confirm_drain(&mut self, now: Instant, renewed: &Renewed) {
        let was_last = self.last_worker.handle_renewal(now, renewed, self.mailbox.group.interval());
        if was_last && self.mailbox.vitals().drain.spares_last {
            Reporter(&self.mailbox.group).drain_cancelled();
            self.mailbox.request_drain(false);
        }
    }

    /// Is ready when there may be something new to [`apply`](Steering::apply).
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, has_slack: bool) -> Poll<()> {
        if self.mailbox.wants_drain() != self.drain.is_wanted {
            return Poll::Ready(());
        }
        self.placement.as_mut().map_or(Poll::Pending, |placement| placement.poll(cx, has_slack))
    }

    pub(super) fn apply(&mut self, now: Instant, machine: &mut Machine) {
        if let Some(placement) = &self.placement {
            machine.handle_plan(now, placement.planned().filter(|_| !self.ignores_plans).cloned());
        }
        let (reporter, is_wanted) = (Reporter(&self.mailbox.group), self.mailbox.wants_drain());
        match (replace(&mut self.drain.is_wanted, is_wanted), is_wanted) {
            (false, true) => {
                reporter.drain("started");
                self.last_worker = LastWorkerCheck::Unannounced;
                machine.handle_drain(now);
            }
            (true, false) => {
                reporter.drain("resumed");
                self.last_worker = LastWorkerCheck::Idle;
                machine.handle_resume(now);
            }
            _ => {}
        }
        let is_complete = machine.is_drained() && machine.giving().is_empty();
        if replace(&mut self.drain.is_complete, is_complete) != is_complete {
            self.mailbox.set_drain_complete(is_complete);
            if is_complete {
                reporter.drain("completed");
            }
        }
    }
}
