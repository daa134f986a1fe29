//! Connects the core's [`Placer`] to the registry. The lease loop polls it only while it waits.

mod sampler;

use std::task::{Context, Poll, ready};

use futures_core::future::BoxFuture;
use futures_util::FutureExt;
use n_and_i_core::partitions::{PartitionSet, Renewed, View, ViewReply, ViewRequest};
use n_and_i_core::placement::{Diagnostic, Note, Placer};
use n_and_i_core::{Instant, WorkerId};

use crate::config::Profile;
use crate::lookup::send_in_time;
use crate::mailbox::Mailbox;
use crate::registry::{RegistrationError, Registry};
use crate::telemetry::events::Reporter;
use crate::telemetry::metrics::PlacementMeter;
use sampler::Sampler;

/// Publishes a worker's note, reads its part of the plan, and takes its turns at planning.
pub(super) struct Placement<'a, R> {
    mailbox: &'a Mailbox,
    registry: &'a R,
    profile: Profile,
    placer: Placer,
    sampler: Sampler,
    in_flight: Option<BoxFuture<'a, Result<ViewReply, RegistrationError>>>,
    is_publishing: bool,
    reply: Option<ViewReply>,
    /// Whether a renewal has completed since `reply` arrived.
    has_waited: bool,
    meter: Option<PlacementMeter>,
}

impl<'a, R: Registry> Placement<'a, R> {
    /// Returns `None` while the worker has nothing to publish: no address, no weight and no failure.
    pub(super) fn start(mailbox: &'a Mailbox, registry: &'a R, id: WorkerId) -> Option<Box<Self>> {
        let (profile, group) = (mailbox.profile()?, &mailbox.group);
        let address = profile.address.as_deref().map(str::to_owned);
        let weight = profile.balancing.map(|balancing| balancing.weight);
        Some(Box::new(Self {
            mailbox,
            registry,
            profile,
            placer: Placer::new(id, group.terms().into(), address, weight),
            sampler: Sampler::default(),
            in_flight: None,
            is_publishing: false,
            reply: None,
            has_waited: false,
            meter: weight.map(|_| PlacementMeter::new(group)),
        }))
    }

    pub(super) fn planned(&self) -> Option<&PartitionSet> {
        self.placer.planned()
    }

    pub(super) fn handle_renewal(&mut self, now: Instant, renewed: &Renewed) {
        self.has_waited = self.reply.is_some();
        let is_leaving = self.mailbox.is_stopping() || self.mailbox.wants_drain();
        self.placer.handle_renewal(now, renewed, is_leaving);
        if self.placer.wants_sample(now) {
            self.sampler.sample(now, self.mailbox, &mut self.placer);
        }
        self.report();
        if let Some(meter) = &mut self.meter {
            meter.update(&self.placer);
        }
    }

    pub(super) fn handle_stored_note(&mut self, stored: &Note) {
        self.placer.handle_stored_note(stored);
    }

    /// Is ready after each completed request, which may have changed the plan.
    ///
    /// A view leads to planning. If that can take milliseconds, the view waits for the next renewal, unless the lease
    /// loop `has_slack`.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>, has_slack: bool) -> Poll<()> {
        let reply = match self.reply.take() {
            Some(reply) => Ok(reply),
            None => ready!(self.poll_request(cx)),
        };
        match reply {
            Ok(ViewReply::View(view)) if is_large(&view) && !has_slack && !self.has_waited => {
                self.reply = Some(ViewReply::View(view));
                return Poll::Pending;
            }
            Ok(reply) => self.placer.handle_reply(self.mailbox.time.now(), reply),
            Err(error) => self.fail(&error),
        }
        self.has_waited = false;
        self.report();
        Poll::Ready(())
    }

    fn poll_request(&mut self, cx: &mut Context<'_>) -> Poll<Result<ViewReply, RegistrationError>> {
        let Mailbox { group, time, .. } = self.mailbox;
        if self.in_flight.is_none()
            && let Some(request) = self.placer.poll_request(time.now())
        {
            self.is_publishing = matches!(request, ViewRequest::Publish { .. });
            self.in_flight = Some(send_in_time(self.registry, group, time, request).boxed());
        }
        let Some(in_flight) = &mut self.in_flight else { return Poll::Pending };
        let reply = ready!(in_flight.poll_unpin(cx));
        self.in_flight = None;
        Poll::Ready(reply)
    }

    fn fail(&mut self, error: &RegistrationError) {
        let attempt = self.placer.handle_failure(self.mailbox.time.now());
        if !attempt.is_power_of_two() {
            return;
        }
        let reporter = Reporter(&self.mailbox.group);
        if self.is_publishing && self.profile.address.is_some() {
            reporter.address_not_published(error, attempt);
        } else if self.profile.asks_for_balancing() {
            reporter.placement_failed(error, attempt);
        }
    }

    fn report(&mut self) {
        while let Some(diagnostic) = self.placer.poll_diagnostic() {
            if let (Diagnostic::Assigned { partitions, cause }, Some(meter)) =
                (&diagnostic, &self.meter)
            {
                meter.assigned(partitions, *cause);
            }
            if self.profile.asks_for_balancing()
                || !matches!(diagnostic, Diagnostic::SharesByCount(_))
            {
                Reporter(&self.mailbox.group).placement(&diagnostic);
            }
        }
    }
}

/// Returns whether planning could delay a renewal noticeably. In a small group, waiting would only prolong hand-offs.
fn is_large(view: &View) -> bool {
    view.workers.len() > 64 || view.terms.partitions > 1_024
}
