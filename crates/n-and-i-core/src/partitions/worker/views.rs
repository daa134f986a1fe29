//! Tracks the worker's view requests, and routes their replies.
//!
//! Two parts of the worker need the view: the placer to publish and to plan, and the directory to
//! refresh its cache of owners. Each may have one request in flight, so that neither waits for the
//! other. A request that times out counts as failed, and its late reply is ignored.

use alloc::boxed::Box;

use super::directory::request_timeout;
use super::output::{Diagnostic, Output, Purpose};
use super::{Worker, interval};
use crate::partitions::{View, ViewReply, ViewRequest};
use crate::time::Instant;

/// The view requests in flight.
#[derive(Debug, Default)]
pub(super) struct ViewRequests {
    /// How many requests were sent, which is also the number of the latest one.
    sent: u64,
    /// The placer's request in flight.
    placement: Option<SentRequest>,
    /// The directory's request in flight.
    lookup: Option<SentRequest>,
    /// A view that the placer has asked for, and has not planned from yet.
    pub(super) unplanned: Option<UnplannedView>,
}

/// A view that waits until there is time to plan from it without delaying a renewal of the lease.
#[derive(Debug)]
pub(super) struct UnplannedView {
    pub(super) view: Box<View>,
    /// Whether a renewal has completed since the view arrived. If so, planning is not postponed any
    /// further. Without this limit, frequent renewals could postpone it for ever.
    pub(super) has_seen_renewal: bool,
}

/// A request in flight, which counts as failed at `deadline`.
#[derive(Clone, Copy, Debug)]
struct SentRequest {
    number: u64,
    purpose: Purpose,
    deadline: Instant,
}

impl ViewRequests {
    pub(super) const fn is_looking_up(&self) -> bool {
        self.lookup.is_some()
    }

    /// Records that the lease was renewed, so that planning from a waiting view is no longer
    /// postponed.
    pub(super) fn handle_renewal(&mut self) {
        if let Some(unplanned) = &mut self.unplanned {
            unplanned.has_seen_renewal = true;
        }
    }

    /// Abandons the placer's request and view, when the worker has stopped. Lookups go on.
    pub(super) fn stop_placement(&mut self) {
        self.placement = None;
        self.unplanned = None;
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.in_flight().map(|request| request.deadline).min()
    }

    fn in_flight(&self) -> impl Iterator<Item = SentRequest> + use<> {
        [self.placement, self.lookup].into_iter().flatten()
    }

    /// Ends the request with this number, and returns it if it was in flight.
    fn take(&mut self, number: u64) -> Option<SentRequest> {
        let has_number = |request: &mut SentRequest| request.number == number;
        self.placement.take_if(has_number).or_else(|| self.lookup.take_if(has_number))
    }

    /// Records a request as in flight, and returns the output that sends it.
    fn send(&mut self, request: ViewRequest, purpose: Purpose, deadline: Instant) -> Output {
        self.sent += 1;
        let lane = if purpose == Purpose::Lookup { &mut self.lookup } else { &mut self.placement };
        *lane = Some(SentRequest { number: self.sent, purpose, deadline });
        Output::AskView { number: self.sent, request }
    }
}

impl Worker {
    /// Returns whether the view request with this number is in flight and has not timed out. If
    /// not, you may cancel the request, because the worker would ignore its reply.
    pub fn awaits_view(&self, number: u64) -> bool {
        self.views.in_flight().any(|request| request.number == number)
    }

    /// Returns the number of the in-flight view request that refreshes the cached owners, if there
    /// is one.
    ///
    /// Use it to distinguish that request from other view requests while the group moves from one
    /// registry to another. The owners may then still be in the old registry, so a
    /// [`Locator`](crate::partitions::guard::Locator) chooses which registry to send the request
    /// to.
    pub fn lookup_in_flight(&self) -> Option<u64> {
        self.views.lookup.map(|request| request.number)
    }

    /// Handles the reply to [`Output::AskView`], or ignores it if that request is no longer in
    /// flight.
    pub fn handle_view_reply(&mut self, now: Instant, number: u64, reply: ViewReply) {
        self.input(now, |worker, now| {
            let Some(request) = worker.views.take(number) else { return };
            if request.purpose == Purpose::Lookup {
                worker.apply_lookup_reply(now, request, &reply);
            } else {
                worker.apply_placement_reply(now, reply);
            }
            while let Some(diagnostic) = worker.directory.poll_diagnostic() {
                worker.report(diagnostic);
            }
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

    /// Passes a reply to the directory, and tells the caller if that ends the refresh. A reply of
    /// the wrong kind counts as a failure.
    fn apply_lookup_reply(&mut self, now: Instant, request: SentRequest, reply: &ViewReply) {
        let fits_request = self.directory.handle_reply(now, reply);
        if !fits_request {
            self.fail_view_request(now, request);
        } else if !self.directory.is_refreshing() {
            // Not every reply ends the refresh: after the view's version, the view itself may still
            // have to be read.
            self.outputs.push_back(Output::OwnersRefreshed);
        }
    }

    /// Passes a reply to the placer, unless it is a view to plan from.
    fn apply_placement_reply(&mut self, now: Instant, reply: ViewReply) {
        match reply {
            // Planning is slow, so keep the view until `take_planning` finds time for it.
            ViewReply::View(view) if self.placer.awaits_view() => {
                self.views.unplanned = Some(UnplannedView { view, has_seen_renewal: false });
            }
            reply => self.placer.handle_reply(now, reply),
        }
    }

    /// Fails the requests that have timed out.
    pub(super) fn expire_view_requests(&mut self, now: Instant) {
        for request in self.views.in_flight().filter(|request| now >= request.deadline) {
            self.views.take(request.number);
            self.fail_view_request(now, request);
        }
    }

    /// Handles a failed view request: tells the part that made the request to back off, and emits a
    /// diagnostic.
    fn fail_view_request(
        &mut self,
        now: Instant,
        SentRequest { number, purpose, .. }: SentRequest,
    ) {
        let is_lookup = purpose == Purpose::Lookup;
        let attempt = if is_lookup {
            self.directory.handle_failure(now)
        } else {
            self.placer.handle_failure(now)
        };
        self.report(Diagnostic::ViewFailed { number, purpose, attempt });
        if is_lookup {
            // Callers that wait for this refresh must hear that it has ended, even without success.
            self.outputs.push_back(Output::OwnersRefreshed);
        }
    }

    /// Returns the next view request of the directory or the placer.
    ///
    /// If a plan is due and the caller has not taken the computation with `take_planning`, computes
    /// the plan before polling the placer. The placer sends no request until it has the result.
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
        // A worker publishes its address, loads and failures in one request. If it has an address,
        // a failure of that request is reported as a failure to publish the address.
        let is_address =
            matches!(request, ViewRequest::Publish { .. }) && self.settings.address.is_some();
        let purpose = if is_address { Purpose::Address } else { Purpose::Placement };
        let deadline = now.saturating_add(request_timeout(interval(self.terms())));
        Some(self.views.send(request, purpose, deadline))
    }
}
