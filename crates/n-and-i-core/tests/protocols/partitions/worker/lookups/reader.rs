//! A gateway or a member that looks owners up in a view which the test constructs.

use std::mem;
use std::time::Duration;

use n_and_i_core::partitions::worker::{Diagnostic, Miss, Output, Peer, Settings};
use n_and_i_core::partitions::{
    Answer, Note, Phase, Terms, View, ViewReply, ViewRequest, ViewVersion, Worker, WorkerView,
};
use n_and_i_core::{Instant, ServerTime, WorkerId};
use n_and_i_core_support::world::{Store, terms};

use crate::partitions::balancing::WithNotes;

pub(super) const PARTITIONS: u16 = 128;
/// The server's time in every view, in milliseconds.
pub(super) const VIEW_MILLIS: i64 = 1_800_000_000_000;

/// The kind of a request that refreshes the cached owners.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Asked {
    Version,
    Changes,
    Whole,
}

pub(super) struct Reader {
    pub(super) now: Instant,
    pub(super) worker: Worker,
    /// What lookups read. At first, the worker at each index owns the partition with that number.
    pub(super) view: View,
    /// How long the store takes to answer a lookup's request.
    pub(super) latency: Duration,
    /// How much longer it takes to read the whole view.
    pub(super) read_time: Duration,
    /// Replaces the store's reply to a lookup's request. With `None`, the request times out.
    pub(super) fault: fn(ViewReply) -> Option<ViewReply>,
    /// Whether renewals look like those of a worker whose guard waits for the old registry's group.
    pub(super) awaits_old_group: bool,
    /// The requests of lookups, each with the time when it was sent.
    pub(super) requests: Vec<(Instant, Asked)>,
    /// Every diagnostic, except those of the lease and of placement.
    pub(super) reports: Vec<Diagnostic>,
    /// How many notes the worker has published.
    pub(super) notes: u32,
    /// Answers all other requests.
    store: WithNotes,
}

pub(super) fn id(index: u16) -> WorkerId {
    WorkerId::from_u128(u128::from(index + 1) << 64)
}

/// Returns a note with the address of the worker at this index.
pub(super) fn address_of(index: u16) -> Note {
    Note::new(1, format!("address=w{index}")).unwrap()
}

impl Reader {
    /// Returns a gateway with an empty cache, for a group of this many workers.
    pub(super) fn gateway(workers: u16) -> Self {
        Self::gateway_with(terms(PARTITIONS.into()), workers)
    }

    pub(super) fn gateway_with(terms: Terms, workers: u16) -> Self {
        Self::new(Worker::gateway(Settings::new(terms), Instant::ORIGIN), workers)
    }

    /// Returns the first worker of such a group.
    pub(super) fn member(workers: u16) -> Self {
        let settings = Settings::new(terms(PARTITIONS.into())).with_standby(Duration::ZERO);
        let worker = Worker::new(id(0), settings.with_address("w0").unwrap(), Instant::ORIGIN);
        Self::new(worker, workers)
    }

    fn new(worker: Worker, workers: u16) -> Self {
        let at = ServerTime::from_micros(VIEW_MILLIS.unsigned_abs() * 1_000);
        let mut view = View::new(ViewVersion::of(0), worker.terms(), at);
        view.free = (workers..PARTITIONS).collect();
        view.token = Some(1);
        for index in 0..workers {
            let mut member = WorkerView::new(id(index), Phase::Member);
            member.partitions = [index].into_iter().collect();
            member.note = Some(address_of(index));
            member.token = 1;
            view.workers.push(member);
        }
        Self {
            now: Instant::ORIGIN,
            worker,
            view,
            latency: Duration::ZERO,
            read_time: Duration::ZERO,
            fault: Some,
            awaits_old_group: false,
            requests: Vec::new(),
            reports: Vec::new(),
            notes: 0,
            store: WithNotes::default(),
        }
    }

    /// Changes the view and its version.
    pub(super) fn change(&mut self, change: impl FnOnce(&mut View)) {
        change(&mut self.view);
        self.view.version = ViewVersion::of(self.view.version);
    }

    /// Grants a free partition to the worker at this index, with a new fencing token.
    pub(super) fn grant(&mut self, index: usize, partition: u16) {
        self.change(|view| {
            assign(view, index, partition);
            view.workers[index].token = view.token.unwrap() + 1;
            view.token = Some(view.workers[index].token);
        });
    }

    pub(super) fn peer(&mut self, partition: u16) -> Result<Peer, Miss> {
        self.worker.cached_owner(self.now, partition.into(), self.view.terms.partitions).owner
    }

    pub(super) fn owner(&mut self, partition: u16) -> Result<WorkerId, Miss> {
        self.peer(partition).map(|peer| peer.id())
    }

    /// Runs until a new refresh has ended, and returns the kinds of the requests meanwhile.
    pub(super) fn refresh(&mut self) -> Vec<Asked> {
        self.requests.clear();
        let ticket = self.worker.begin_refresh(self.now);
        self.poll();
        while !self.worker.has_refreshed(ticket) {
            self.wake_at(self.worker.poll_timeout().expect("the refresh must have a deadline"));
        }
        self.requests.iter().map(|(_, asked)| *asked).collect()
    }

    /// Refreshes again, and returns how long the first request has had to wait.
    pub(super) fn pause_before_refresh(&mut self) -> Duration {
        let start = self.now;
        self.refresh();
        self.requests[0].0.saturating_duration_since(start)
    }

    /// Runs for this long, and returns the kinds of the requests meanwhile.
    pub(super) fn run(&mut self, time: Duration) -> Vec<Asked> {
        self.requests.clear();
        let end = self.now.saturating_add(time);
        self.poll();
        while let Some(deadline) = self.worker.poll_timeout().filter(|deadline| *deadline <= end) {
            self.wake_at(deadline);
        }
        self.now = self.now.max(end);
        self.requests.iter().map(|(_, asked)| *asked).collect()
    }

    pub(super) fn take_reports(&mut self) -> Vec<Diagnostic> {
        mem::take(&mut self.reports)
    }

    fn wake_at(&mut self, deadline: Instant) {
        assert!(deadline > self.now, "a busy loop");
        self.now = deadline;
        self.worker.handle_timeout(deadline);
        self.poll();
    }

    fn poll(&mut self) {
        while let Some(output) = self.worker.poll_output() {
            let at =
                ServerTime::from_micros(self.view.at.as_micros() + self.now.as_nanos() / 1_000);
            match output {
                Output::Ask(request) => {
                    let mut answer = self.store.answer(self.worker.terms(), &request, at, Some(1));
                    if let Answer::Renewed(renewed) = &mut answer {
                        renewed.version = Some(self.view.version);
                        if self.awaits_old_group {
                            (renewed.revision, renewed.has) = (0, None);
                        }
                    }
                    self.worker.handle_dated_answer(self.now, request.number, answer);
                }
                Output::AskView { number, request } if request.is_write() => {
                    self.notes += 1;
                    let reply = self.store.view(&request, at).unwrap();
                    self.worker.handle_view_reply(self.now, number, reply);
                }
                Output::AskView { number, request } => self.look_up(number, &request),
                Output::Report(Diagnostic::Lease(_) | Diagnostic::Placement(_)) => {}
                Output::Report(diagnostic) => self.reports.push(diagnostic),
                _ => {}
            }
        }
    }

    fn look_up(&mut self, number: u64, request: &ViewRequest) {
        let mut view = Box::new(self.view.clone());
        let (asked, reply) = match request {
            ViewRequest::Version => (Asked::Version, ViewReply::Version(view.version)),
            ViewRequest::Read => (Asked::Whole, ViewReply::View(view)),
            ViewRequest::ReadChanges { token, workers: named, .. } => {
                let workers = view.workers.len().try_into().unwrap();
                view.workers.retain(|worker| worker.token > *token || named.contains(&worker.id));
                (Asked::Changes, ViewReply::Changes { view, workers })
            }
            _ => panic!("{request:?}"),
        };
        self.requests.push((self.now, asked));
        assert!(self.requests.len() < 1_000, "a busy loop");
        if let Some(reply) = (self.fault)(reply) {
            let read_time = if asked == Asked::Whole { self.read_time } else { Duration::ZERO };
            self.now = self.now.saturating_add(self.latency + read_time);
            self.worker.handle_view_reply(self.now, number, reply);
        }
    }
}

/// Assigns a free partition to the worker at this index, without a new fencing token.
pub(super) fn assign(view: &mut View, index: usize, partition: u16) {
    let assigned = [partition].into_iter().collect();
    view.free = view.free.difference(&assigned);
    view.workers[index].partitions = view.workers[index].partitions.union(&assigned);
}

/// Makes the view that of a group which has sent no request for a long time.
pub(super) fn expire(view: &mut View) {
    view.last_request = ServerTime::from_micros(0);
}
