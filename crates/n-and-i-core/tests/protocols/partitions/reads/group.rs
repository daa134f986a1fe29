//! Workers that route, on a store that serves one request at a time and takes time for each.

use std::collections::VecDeque;
use std::time::Duration;

use n_and_i_core::partitions::worker::{Diagnostic, Output, Settings};
use n_and_i_core::partitions::{Reason, Request, Terms, ViewReply, ViewRequest, Worker};
use n_and_i_core::{Instant, ServerTime, WorkerId};
use n_and_i_core_support::world::{INTERVAL, Random, Store, terms};

use crate::partitions::balancing::WithNotes;

/// What any request costs the store, besides the workers that its reply lists.
const REQUEST_COST: Duration = Duration::from_micros(500);
/// How often each worker looks up a partition.
const LOOKUP_PAUSE: Duration = Duration::from_millis(500);
const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// What the store can read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reads {
    Whole,
    Changes,
}

/// How the workers fill their caches.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WarmUp {
    /// All read at once, so that most of them time a queue instead of a read.
    Together,
    /// Each reads twice on an idle store, and so knows even an unusually high cost.
    TwiceApart,
}

enum Queued {
    Lease(Request),
    View(u64, ViewRequest),
}

/// What has happened since it was last reset.
#[derive(Default, Debug)]
pub(super) struct Tally {
    /// How many workers all replies together have listed.
    pub(super) listed: u32,
    /// The longest time that a lease request has spent in the queue.
    pub(super) longest_renewal: Duration,
    pub(super) expired_leases: u32,
    /// How many view requests the store has served in vain, or has not served in time.
    pub(super) failed_views: u32,
    pub(super) busy: Duration,
}

pub(super) struct Group {
    now: Instant,
    terms: Terms,
    random: Random,
    store: WithNotes,
    workers: Vec<Worker>,
    /// The waiting requests, each with its worker and the time when it was sent. The store serves
    /// even those that their workers have given up, as Redis does.
    queue: VecDeque<(usize, Instant, Queued)>,
    /// When each worker must be woken.
    deadlines: Vec<Instant>,
    next_lookups: Instant,
    /// What each listed worker adds to the cost of a reply.
    cost_per_worker: Duration,
    reads: Reads,
    /// How long a request travels to the store, which is free for others meanwhile.
    pub(super) latency: Duration,
    /// The id of the store's server, which changes in a restart.
    pub(super) server: u128,
    pub(super) tally: Tally,
}

impl Group {
    /// Returns a stable group with two partitions for each worker, and with warm caches.
    pub(super) fn settled(
        workers: u32,
        reads: Reads,
        cost_per_worker: Duration,
        warm_up: WarmUp,
    ) -> Self {
        let mut group = Self {
            now: Instant::ORIGIN,
            terms: terms(2 * workers),
            random: Random(1),
            store: WithNotes::default(),
            workers: Vec::new(),
            queue: VecDeque::new(),
            deadlines: Vec::new(),
            next_lookups: NEVER,
            cost_per_worker,
            reads,
            latency: Duration::ZERO,
            server: 1,
            tally: Tally::default(),
        };
        for _ in 0..workers {
            group.start(Duration::ZERO);
            group.run(INTERVAL / workers);
        }
        group.run(3 * INTERVAL);
        group.warm_up(warm_up);
        group.next_lookups = group.now;
        group.run(INTERVAL);
        group.assert_recovered();
        group.tally = Tally::default();
        group
    }

    fn warm_up(&mut self, how: WarmUp) {
        let rounds = if how == WarmUp::TwiceApart { 2 } else { 1 };
        let read_time = self.cost_per_worker * self.terms.partitions / 2;
        for index in (0..self.workers.len()).cycle().take(rounds * self.workers.len()) {
            self.workers[index].refresh_owners(self.now);
            self.poll(index);
            if how == WarmUp::TwiceApart {
                // The second refresh asks only for the version, but takes a whole view too.
                if let Some((_, _, Queued::View(_, request))) = self.queue.back_mut() {
                    *request = ViewRequest::Read;
                }
                self.run(read_time + 4 * REQUEST_COST);
            }
        }
        self.run(INTERVAL);
    }

    pub(super) fn start(&mut self, standby: Duration) {
        let id = WorkerId::from_u128(self.random.any().into());
        let settings = Settings::new(self.terms).with_standby(standby);
        let settings = settings.with_address(format!("w{}:80", self.workers.len())).unwrap();
        self.workers.push(Worker::new(id, settings, self.now));
        self.deadlines.push(NEVER);
        self.poll(self.workers.len() - 1);
    }

    /// Starts a standby for each of these workers, and then stops them all at once.
    pub(super) fn replace(&mut self, indices: std::ops::Range<usize>) {
        for _ in indices.clone() {
            self.start(10 * INTERVAL);
            self.run(self.cost_per_worker * self.terms.partitions + INTERVAL / 50);
        }
        for index in indices {
            self.workers[index].handle_leave(self.now);
            self.poll(index);
        }
    }

    pub(super) fn crash(&mut self, index: usize) {
        self.workers[index].handle_stop(self.now);
    }

    /// Lets the store serve nothing for this long.
    pub(super) fn stall(&mut self, time: Duration) {
        self.pass_until(self.now.saturating_add(time));
    }

    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now.saturating_add(time);
        while self.now < end {
            let first = self.queue.front();
            let arrival = first.map_or(NEVER, |(_, sent, _)| sent.saturating_add(self.latency));
            if arrival > self.now {
                self.pass_until(self.next_deadline().min(arrival).min(end));
            } else if let Some((index, sent, request)) = self.queue.pop_front() {
                self.serve(index, sent, request);
            }
        }
    }

    /// Asserts that the store is nearly idle, and that every cache names every owner's address.
    pub(super) fn assert_recovered(&mut self) {
        let busy = self.tally.busy;
        self.run(INTERVAL);
        let renewals = 5 * REQUEST_COST * self.terms.partitions / 2;
        assert!(self.tally.busy <= busy + renewals, "{:?}", self.tally);
        let count = self.terms.partitions;
        let mut owners = vec![None; count as usize];
        for (index, worker) in self.workers.iter().enumerate() {
            for partition in
                worker.assignment().iter().flat_map(|own| own.lease().partitions.iter())
            {
                owners[usize::from(partition)] = Some(index);
            }
        }
        let running = self.workers.iter_mut().enumerate().filter(|(_, one)| !one.is_stopped());
        for (index, worker) in running {
            for (partition, owner) in (0..).zip(&owners) {
                let owner = owner.expect("every partition has an owner");
                let cached = worker.cached_owner(self.now, partition, count).owner.ok();
                let expected = (owner != index).then(|| format!("w{owner}:80"));
                assert_eq!(cached.as_ref().and_then(|peer| peer.address()), expected.as_deref());
            }
        }
    }

    fn serve(&mut self, index: usize, sent: Instant, request: Queued) {
        let at = ServerTime::from_micros(1_800_000_000_000_000 + self.now.as_nanos() / 1_000);
        match request {
            Queued::Lease(request) => {
                let waited = self.now.saturating_duration_since(sent);
                self.tally.longest_renewal = self.tally.longest_renewal.max(waited);
                let answer = self.store.answer(self.terms, &request, at, Some(self.server));
                self.work(0);
                self.workers[index].handle_answer(self.now, request.number, answer);
            }
            Queued::View(number, request) => {
                let mut reply = self.store.view(&request, at).unwrap();
                let listed = match &mut reply {
                    ViewReply::View(view) | ViewReply::Changes { view, .. } => {
                        view.token.take_if(|_| self.reads == Reads::Whole);
                        view.workers.len()
                    }
                    _ => 0,
                };
                self.work(listed.try_into().unwrap());
                self.workers[index].handle_view_reply(self.now, number, reply);
            }
        }
        self.poll(index);
    }

    /// Takes the time for a reply that lists this many workers.
    fn work(&mut self, listed: u32) {
        let cost = REQUEST_COST + self.cost_per_worker * listed;
        self.tally.listed += listed;
        self.tally.busy += cost;
        self.stall(cost);
    }

    fn next_deadline(&self) -> Instant {
        self.deadlines.iter().copied().fold(self.next_lookups, Instant::min).max(self.now)
    }

    /// Runs the workers, but not the store.
    fn pass_until(&mut self, end: Instant) {
        loop {
            let deadline = self.next_deadline();
            if deadline > end {
                break;
            }
            self.now = deadline;
            let looks_up = self.next_lookups <= self.now;
            if looks_up {
                self.next_lookups = self.now.saturating_add(LOOKUP_PAUSE);
            }
            for index in 0..self.workers.len() {
                self.wake(index, looks_up);
            }
        }
        self.now = end;
    }

    fn wake(&mut self, index: usize, looks_up: bool) {
        let worker = &mut self.workers[index];
        let is_due = self.deadlines[index] <= self.now;
        if is_due {
            worker.handle_timeout(self.now);
        }
        if looks_up && !worker.is_stopped() {
            let count = self.terms.partitions;
            let partition = u16::try_from(self.random.below(count.into())).unwrap();
            if worker.assignment().is_none_or(|own| !own.lease().partitions.contains(partition)) {
                worker.cached_owner(self.now, partition.into(), count);
            }
        }
        if is_due || looks_up {
            self.poll(index);
        }
    }

    fn poll(&mut self, index: usize) {
        let worker = &mut self.workers[index];
        while let Some(output) = worker.poll_output() {
            match output {
                Output::Ask(request) => {
                    self.queue.push_back((index, self.now, Queued::Lease(request)));
                }
                Output::AskView { number, request } => {
                    self.queue.push_back((index, self.now, Queued::View(number, request)));
                }
                Output::Revoke(holds) => {
                    for hold in holds {
                        worker.end_hold(self.now, hold);
                    }
                }
                Output::Expire(Reason::Expired) => self.tally.expired_leases += 1,
                Output::Report(Diagnostic::ViewFailed { .. }) => self.tally.failed_views += 1,
                _ => {}
            }
        }
        self.deadlines[index] = worker.poll_timeout().unwrap_or(NEVER);
        assert!(self.deadlines[index] > self.now, "a busy loop");
    }
}
