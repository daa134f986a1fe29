//! Tracks the worker's view requests, and routes their replies.
//!
//! The *view* is the store's list of the group's workers, with their partitions and what they have
//! published. Two parts of the worker need it: the placer to publish and to plan, and the directory
//! to look owners up. Each may have one request in flight, so that neither waits for the other. A
//! request that times out counts as failed, and its late reply is ignored.

use alloc::boxed::Box;

use super::directory::request_timeout;
use super::output::{Diagnostic, Output, Purpose};
use super::{Worker, interval};
use crate::partitions::{View, ViewReply, ViewRequest};
use crate::time::Instant;

/// The view requests in flight.
#[derive(Debug, Default)]
pub(super) struct Views {
    /// How many requests were sent, which is also the number of the latest one.
    sent: u64,
    placement: Option<InFlight>,
    lookup: Option<InFlight>,
    /// A view that the placer has asked for, and has not planned from yet.
    pub(super) unplanned: Option<(Box<View>, bool)>,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    number: u64,
    purpose: Purpose,
    deadline: Instant,
}

impl Views {
    pub(super) const fn is_looking_up(&self) -> bool {
        self.lookup.is_some()
    }

    pub(super) fn handle_renewal(&mut self) {
        if let Some((_, has_waited)) = &mut self.unplanned {
            *has_waited = true;
        }
    }

    /// Abandons the placer's request and view, when the worker has stopped. Lookups go on.
    pub(super) fn stop_placement(&mut self) {
        self.placement = None;
        self.unplanned = None;
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.in_flight().map(|it| it.deadline).min()
    }

    fn in_flight(&self) -> impl Iterator<Item = InFlight> + use<> {
        [self.placement, self.lookup].into_iter().flatten()
    }

    /// Ends the request with this number, and returns it if it was in flight.
    fn take(&mut self, number: u64) -> Option<InFlight> {
        let is_it = |it: &mut InFlight| it.number == number;
        self.placement.take_if(is_it).or_else(|| self.lookup.take_if(is_it))
    }

    /// Records a request as in flight, and returns the output that sends it.
    fn send(&mut self, request: ViewRequest, purpose: Purpose, deadline: Instant) -> Output {
        self.sent += 1;
        let lane = if purpose == Purpose::Lookup { &mut self.lookup } else { &mut self.placement };
        *lane = Some(InFlight { number: self.sent, purpose, deadline });
        Output::AskView { number: self.sent, request }
    }
}

impl Worker {
    /// Returns whether a view request is in flight and has not timed out. You may cancel any other.
    pub fn awaits_view(&self, number: u64) -> bool {
        self.views.in_flight().any(|it| it.number == number)
    }

    /// Returns the number of the view request in flight that refreshes the cached owners. During a
    /// move, a [`Locator`](crate::partitions::guard::Locator) chooses the registry for that
    /// request.
    pub fn lookup_in_flight(&self) -> Option<u64> {
        self.views.lookup.map(|it| it.number)
    }

    /// Handles the reply to [`Output::AskView`], or ignores it if that request is no longer in
    /// flight.
    pub fn handle_view_reply(&mut self, now: Instant, number: u64, reply: ViewReply) {
        self.input(now, |worker, now| {
            let Some(request) = worker.views.take(number) else { return };
            match (request.purpose, reply) {
                (Purpose::Lookup, reply) if !worker.directory.handle_reply(now, &reply) => {
                    worker.fail_view_request(now, request);
                }
                (Purpose::Lookup, _) if worker.directory.is_refreshing() => {}
                (Purpose::Lookup, _) => worker.outputs.push_back(Output::OwnersRefreshed),
                (_, ViewReply::View(view)) if worker.placer.awaits_view() => {
                    worker.views.unplanned = Some((view, false));
                }
                (_, reply) => worker.placer.handle_reply(now, reply),
            }
            worker.outputs.extend(worker.directory.poll_diagnostic().map(Output::Report));
            worker.report_reachability();
        });
    }

    /// Handles the failure of [`Output::AskView`]. If your store keeps no view, report each request
    /// as failed.
    pub fn handle_view_failure(&mut self, now: Instant, number: u64) {
        self.input(now, |worker, now| {
            if let Some(request) = worker.views.take(number) {
                worker.fail_view_request(now, request);
            }
        });
    }

    /// Fails the requests that have timed out.
    pub(super) fn expire_view_requests(&mut self, now: Instant) {
        for request in self.views.in_flight().filter(|it| now >= it.deadline) {
            self.views.take(request.number);
            self.fail_view_request(now, request);
        }
    }

    fn fail_view_request(&mut self, now: Instant, InFlight { number, purpose, .. }: InFlight) {
        let is_lookup = purpose == Purpose::Lookup;
        let attempt = if is_lookup {
            self.directory.handle_failure(now)
        } else {
            self.placer.handle_failure(now)
        };
        self.report(Diagnostic::ViewFailed { number, purpose, attempt });
        self.outputs.extend(is_lookup.then_some(Output::OwnersRefreshed));
    }

    /// Returns the next view request of the directory or the placer. Runs a pending planning job in
    /// between, because the placer sends nothing until it has the result.
    pub(super) fn poll_view_request(&mut self) -> Option<Output> {
        let now = self.now;
        if self.views.lookup.is_none()
            && let Some((request, timeout)) = self.directory.poll_request(now)
        {
            return Some(self.views.send(request, Purpose::Lookup, now.saturating_add(timeout)));
        }
        if let Some(planning) = self.take_planning() {
            self.handle_planned(now, planning.run());
            // The new plan may have caused outputs that come before view requests, so start over.
            return self.poll_output();
        }
        if self.is_stopped() {
            return None;
        }
        let request = self.placer.poll_request(now)?;
        let is_address =
            matches!(request, ViewRequest::Publish { .. }) && self.settings.address.is_some();
        let purpose = if is_address { Purpose::Address } else { Purpose::Placement };
        let deadline = now.saturating_add(request_timeout(interval(self.terms())));
        Some(self.views.send(request, purpose, deadline))
    }
}
