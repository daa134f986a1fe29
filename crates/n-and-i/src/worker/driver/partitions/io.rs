//! The requests in flight and the timer of the core's worker.

use std::future::poll_fn;
use std::task::{Context, Poll};

use futures_core::future::BoxFuture;
use futures_util::FutureExt;
use n_and_i_core::Instant;
use n_and_i_core::partitions::worker::{Assignment, Diagnostic, Output, Purpose};
use n_and_i_core::partitions::{Answer, Request, ViewReply, Worker};
use n_and_i_core::placement::Planning;

use crate::registry::{LookupError, RegistrationError, Registry};
use crate::runtime::Runtime;
use crate::telemetry::events::Reporter;
use crate::telemetry::metrics::UnreachablePeers;
use crate::worker::hub::Hub;
use crate::worker::mailbox::Command;

/// A request's number, and its reply.
type NumberedRequest<'a, T> = (u64, BoxFuture<'a, Result<T, RegistrationError>>);

pub(super) enum DriverEvent {
    Command(Command),
    Answer(u64, Result<Answer, RegistrationError>),
    /// The reply to a view request, or `None` if deadline has failed.
    View(u64, Option<ViewReply>),
    /// The timer has fired, or the user's code has changed something.
    Wake,
}

impl DriverEvent {
    /// Feeds an event that needs no help of the driver.
    pub(super) fn apply(self, now: Instant, worker: &mut Worker) {
        match self {
            Self::View(number, Some(reply)) => worker.handle_view_reply(now, number, reply),
            Self::View(number, None) => worker.handle_view_failure(now, number),
            Self::Wake | Self::Command(_) | Self::Answer(..) => worker.handle_timeout(now),
        }
    }
}

/// The core's state after its latest outputs.
#[derive(Default)]
pub(super) struct CoreSnapshot {
    pub(super) assignment: Option<Assignment>,
    pub(super) is_stopped: bool,
    pub(super) in_flight: Option<u64>,
    lookup_in_flight: Option<u64>,
    shortenings: u64,
}

/// The cause of the failure of the view request that has ended last.
#[derive(Default)]
pub(super) struct ViewError(Option<(u64, Option<RegistrationError>)>);

impl ViewError {
    /// Returns why the core has reported this request as failed.
    pub(super) fn take(&mut self, number: u64) -> RegistrationError {
        match self.0.take_if(|(ended, _)| *ended == number) {
            Some((_, Some(error))) => error,
            Some((_, None)) => {
                RegistrationError::Unknown("the reply does not fit the view request".into())
            }
            None => RegistrationError::NoAnswer,
        }
    }
}

struct Fed {
    outputs: Vec<Output>,
    wake_at: Option<Instant>,
    failed_refresh: Option<(LookupError, u32)>,
}

pub(super) struct Io<'a, R, T> {
    pub(super) hub: &'a Hub,
    pub(super) registry: &'a R,
    runtime: &'a T,
    pub(super) state: CoreSnapshot,
    pub(super) view_error: ViewError,
    /// The job that the driver must run outside the lock.
    pub(super) planning: Option<Planning>,
    /// A lease request waits until the commands are checked, so that a worker that is stopped at once sends nothing.
    pending: Option<Request>,
    lease: Option<NumberedRequest<'a, Answer>>,
    views: Vec<NumberedRequest<'a, ViewReply>>,
    wake_at: Option<Instant>,
    timer: Option<BoxFuture<'a, ()>>,
    unreachable_peers: UnreachablePeers,
}

impl<'a, R: Registry, T: Runtime> Io<'a, R, T> {
    pub(super) fn new(hub: &'a Hub, registry: &'a R, runtime: &'a T) -> Self {
        Self {
            hub,
            registry,
            runtime,
            state: CoreSnapshot::default(),
            view_error: ViewError::default(),
            planning: None,
            pending: None,
            lease: None,
            views: Vec::new(),
            wake_at: None,
            timer: None,
            unreachable_peers: UnreachablePeers::new(&hub.group),
        }
    }

    /// Runs `input` on the core, and starts the I/O that deadline asks for. Returns its other outputs.
    pub(super) fn feed(&mut self, input: impl FnOnce(&mut Worker)) -> Vec<Output> {
        let shortenings = self.state.shortenings;
        let Fed { outputs, wake_at, failed_refresh } = self.run_locked(input);
        if let Some((error, attempt)) = failed_refresh
            && attempt.is_power_of_two()
        {
            Reporter(&self.hub.group).owners_not_refreshed(&error, attempt);
        }
        if self.state.shortenings != shortenings {
            self.hub.shortened.notify(usize::MAX);
        }
        let outputs = outputs.into_iter().filter_map(|output| self.perform(output)).collect();
        self.schedule(wake_at);
        outputs
    }

    /// Also returns the next deadline, and the error of a refresh that has failed.
    fn run_locked(&mut self, input: impl FnOnce(&mut Worker)) -> Fed {
        let mut state = self.hub.lock();
        let worker = state.worker.as_deref_mut().expect("the group has a lease table");
        input(worker);
        let mut outputs = Vec::new();
        loop {
            if let Some(planning) = worker.take_planning() {
                self.planning = Some(planning);
            }
            let Some(output) = worker.poll_output() else { break };
            outputs.push(output);
        }
        let wake_at = worker.poll_timeout();
        self.state = CoreSnapshot {
            assignment: worker.assignment(),
            is_stopped: worker.is_stopped(),
            in_flight: worker.machine().in_flight(),
            lookup_in_flight: worker.lookup_in_flight(),
            shortenings: worker.shortenings(),
        };
        let abandoned: Vec<_> =
            self.views.extract_if(.., |(number, _)| !worker.awaits_view(*number)).collect();
        let failed_refresh = outputs.iter().find_map(|output| match *output {
            Output::Report(Diagnostic::ViewFailed {
                number,
                purpose: Purpose::Lookup,
                attempt,
            }) => Some((LookupError::from(self.view_error.take(number)), attempt)),
            _ => None,
        });
        // A caller that sees the refresh end must see its result.
        let has_ended = outputs.iter().any(|output| matches!(output, Output::OwnersRefreshed));
        let error = failed_refresh.as_ref().map(|(error, _)| error.clone());
        let replaced =
            if has_ended { std::mem::replace(&mut state.lookups.error, error) } else { None };
        drop(state);
        // These destructors are foreign code.
        drop((abandoned, replaced));
        Fed { outputs, wake_at, failed_refresh }
    }

    fn perform(&mut self, output: Output) -> Option<Output> {
        match output {
            Output::Ask(request) => {
                self.lease = None;
                self.pending = Some(request);
            }
            Output::AskView { number, request } => {
                let registry = self.registry;
                let mut group = self.hub.group.clone();
                group.purpose.is_lookup = self.state.lookup_in_flight == Some(number);
                // The lease goes first, so the call waits for the first poll.
                let reply = async move { registry.view(&group, request).await };
                self.views.push((number, reply.boxed()));
            }
            Output::OwnersRefreshed => _ = self.hub.refreshed.notify(usize::MAX),
            // Logged here, because a gateway has no other part of the driver.
            Output::Report(Diagnostic::AddressShared { address, workers }) => {
                Reporter(&self.hub.group).address_shared(&address, workers);
            }
            Output::Report(Diagnostic::PeerUnreachable { peer }) => {
                Reporter(&self.hub.group).peer_unreachable(&peer);
                self.unreachable_peers.add();
            }
            Output::Report(Diagnostic::PeerNoLongerUnreachable { peer }) => {
                Reporter(&self.hub.group).peer_no_longer_unreachable(&peer);
                self.unreachable_peers.remove();
            }
            Output::ScheduleAt(_) => {}
            other => return Some(other),
        }
        None
    }

    fn schedule(&mut self, wake_at: Option<Instant>) {
        // The timer may have stopped during a system suspend.
        let is_overdue = wake_at.is_some_and(|time| time <= self.hub.time.now());
        if self.wake_at != wake_at || is_overdue {
            self.timer = None;
        }
        self.wake_at = wake_at;
    }

    /// Sends the lease request that the core has asked for. Returns whether there was one.
    pub(super) fn send_pending(&mut self) -> bool {
        let Some(request) = self.pending.take() else { return false };
        self.lease = Some((request.number, self.registry.lease(&self.hub.group, request).boxed()));
        true
    }

    pub(super) fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<DriverEvent> {
        if let Some((number, request)) = &mut self.lease
            && let Poll::Ready(answer) = request.poll_unpin(cx)
        {
            let event = DriverEvent::Answer(*number, answer);
            self.lease = None;
            return Poll::Ready(event);
        }
        if let Some(event) = self.poll_views(cx) {
            return Poll::Ready(event);
        }
        if self.hub.mailbox.poll_news(cx).is_ready() {
            return Poll::Ready(DriverEvent::Wake);
        }
        let Some(wake_at) = self.wake_at else { return Poll::Pending };
        let sleep =
            || self.runtime.sleep(wake_at.saturating_duration_since(self.hub.time.now())).boxed();
        let polled = self.timer.get_or_insert_with(sleep).poll_unpin(cx);
        if polled.is_ready() {
            self.timer = None;
        }
        polled.map(|()| DriverEvent::Wake)
    }

    fn poll_views(&mut self, cx: &mut Context<'_>) -> Option<DriverEvent> {
        let (index, result) =
            self.views.iter_mut().enumerate().find_map(|(index, (_, request))| {
                let Poll::Ready(result) = request.poll_unpin(cx) else { return None };
                Some((index, result))
            })?;
        let (number, _) = self.views.remove(index);
        let (reply, error) = match result {
            Ok(reply) => (Some(reply), None),
            Err(error) => (None, Some(error)),
        };
        self.view_error = ViewError(Some((number, error)));
        Some(DriverEvent::View(number, reply))
    }

    /// Serves the lookups of a stopped worker or a gateway, until the deadline or until nobody is left to ask.
    pub(super) async fn serve_lookups(mut self, deadline: Option<Instant>) {
        self.pending = None;
        self.lease = None;
        let mut event = DriverEvent::Wake;
        while self.hub.has_users() && deadline.is_none_or(|deadline| self.hub.time.now() < deadline)
        {
            let now = self.hub.time.now();
            self.feed(|worker| event.apply(now, worker));
            self.schedule(self.wake_at.into_iter().chain(deadline).min());
            event = poll_fn(|cx| self.poll_event(cx)).await;
        }
    }
}
