//! Runs random jobs on a `Worker`, and checks what one worker promises by itself: its deadlines,
//! holds and tokens.
//!
//! An embedder is the event loop around a sans-IO `Worker`. Each job runs under a hold. A hold is
//! *void* once its job may no longer finish.

use std::collections::BTreeMap;
use std::mem;
use std::num::NonZeroU32;
use std::time::Duration;

use n_and_i_core::partitions::worker::{Hold, Output, Owner, Settings};
use n_and_i_core::partitions::{PartitionSet, Worker};
use n_and_i_core::{Instant, WorkerId};

use super::network::{Message, Reply};
use super::{INTERVAL, Random};

/// The most jobs that run at once.
const JOBS: usize = 6;

pub(super) struct Embedder {
    pub(super) worker: Worker,
    pub(super) balances: bool,
    /// The requests to send.
    pub(super) messages: Vec<Message>,
    id: WorkerId,
    jobs: Vec<Job>,
    /// The holds that came with `Output::Revoke`. Those that outlast their drain deadline are ended
    /// together with those of a later drain.
    revoked: Vec<Hold>,
    /// The partition on which every job fails while the faults last.
    failing: Option<u16>,
    /// The partitions that no rebalance may revoke.
    pinned: PartitionSet,
    is_leaving: bool,
    worked_at: Instant,

    /// For each partition that the worker has owned without interruption, the fencing token of its
    /// first hold. Later holds must have the same token.
    tenures: BTreeMap<u16, i64>,
    /// The partitions and tokens of the holds that the world has yet to check.
    new_tokens: Vec<(u16, i64)>,
    /// The view requests in flight, and when each was sent.
    views: Vec<(u64, Instant)>,
    /// The latest `Output::ScheduleAt`, until the timer fires.
    timer: Option<Instant>,
    announced: Option<Instant>,
    /// When the machine entered the drained state, by a drain or by announcing its stop.
    drained_at: Option<Instant>,
}

struct Job {
    partition: u16,
    /// `None` if `Broken::Hold` has ended the hold before the job.
    hold: Option<Hold>,
    /// When the job ends. `None` for a job that leaks its hold.
    ends_at: Option<Instant>,
    /// The latest `Worker::deadline` of the hold. The job counts as working until then, like a side
    /// effect that does not check its hold again.
    promised: Instant,
    is_void: bool,
}

fn address(id: WorkerId) -> String {
    format!("{id}:80")
}

impl Embedder {
    pub(super) fn new(
        id: WorkerId,
        mut settings: Settings,
        weight: Option<NonZeroU32>,
        has_address: bool,
        now: Instant,
    ) -> Self {
        if let Some(weight) = weight {
            settings = settings.with_weight(weight);
        }
        if has_address {
            settings = settings.with_address(address(id)).unwrap();
        }
        Self {
            worker: Worker::new(id, settings, now),
            balances: weight.is_some(),
            messages: Vec::new(),
            id,
            jobs: Vec::new(),
            revoked: Vec::new(),
            failing: None,
            pinned: PartitionSet::new(),
            is_leaving: false,
            worked_at: now,
            tenures: BTreeMap::new(),
            new_tokens: Vec::new(),
            views: Vec::new(),
            timer: None,
            announced: None,
            drained_at: None,
        }
    }

    /// Returns the partitions that may still be worked on: those with a valid hold, and those whose
    /// job was given a deadline that has not passed yet.
    pub(super) fn held(&self, now: Instant) -> PartitionSet {
        let holds = self.jobs.iter().filter_map(|job| job.hold.as_ref()).chain(&self.revoked);
        let valid = holds.filter(|hold| self.worker.may_finish(now, hold)).map(Hold::partition);
        let promised = self.jobs.iter().filter(|job| now < job.promised);
        valid.chain(promised.map(|job| job.partition)).collect()
    }

    pub(super) fn take_tokens(&mut self) -> Vec<(u16, i64)> {
        mem::take(&mut self.new_tokens)
    }

    // ---- the event loop ----

    pub(super) fn handle_reply(&mut self, now: Instant, reply: Reply) {
        if now >= self.worker.machine().leased_until() {
            // The reply may bring the same partitions back, with another token.
            self.tenures.clear();
        }
        match reply {
            Reply::Lease(number, Some(answer)) => self.worker.handle_answer(now, number, answer),
            Reply::Lease(number, None) => self.worker.handle_failure(now, number, false),
            Reply::View(number, Some(reply)) => self.worker.handle_view_reply(now, number, reply),
            Reply::View(number, None) => self.worker.handle_view_failure(now, number),
        }
    }

    pub(super) fn pin(&mut self, partitions: PartitionSet) {
        self.pinned.clone_from(&partitions);
        self.worker.set_pinned(partitions);
    }

    pub(super) fn leave(&mut self, now: Instant) {
        self.is_leaving = true;
        self.worker.handle_leave(now);
    }

    /// Asserts that only a drain or a shutdown revokes a pinned partition.
    fn check_pin(&self, revoked: &Hold) {
        let is_departing =
            self.is_leaving || self.drained_at.is_some() || self.worker.wants_drain();
        let is_pinned = self.pinned.contains(revoked.partition());
        assert!(is_departing || !is_pinned, "a rebalance revokes the pinned {revoked:?}");
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.timer = None;
        self.worker.handle_timeout(now);
    }

    /// Ends the holds of `Output::Revoke` on these partitions, and the void ones.
    pub(super) fn finish(&mut self, now: Instant, partitions: &PartitionSet) {
        for hold in mem::take(&mut self.revoked) {
            if partitions.contains(hold.partition()) || !self.worker.may_finish(now, &hold) {
                self.worker.end_hold(now, hold);
            } else {
                self.revoked.push(hold);
            }
        }
    }

    pub(super) fn poll(&mut self, now: Instant) {
        let mut may_be_due = self.timer.is_some_and(|timer| timer <= now);
        let mut outputs = 0;
        while let Some(output) = self.worker.poll_output() {
            outputs += 1;
            assert!(outputs < 100, "the outputs do not end: {output:?}");
            match output {
                Output::Ask(request) => self.messages.push(Message::Lease(request)),
                Output::AskView { number, request } => {
                    self.views.push((number, now));
                    self.messages.push(Message::View(number, request));
                }
                Output::Own(owned) => {
                    self.tenures.retain(|partition, _| owned.contains(*partition));
                }
                Output::Expire(_) => self.tenures.clear(),
                Output::Revoke(holds) => {
                    for hold in holds {
                        assert!(!self.worker.is_live(now, &hold), "{hold:?} is revoked");
                        self.check_pin(&hold);
                        // With a drain timeout of zero, the deadline is now.
                        may_be_due |= self.worker.deadline(now, &hold) == now;
                        self.note_token(now, &hold);
                        self.revoked.push(hold);
                    }
                }
                Output::ScheduleAt(deadline) => {
                    assert_eq!(Some(deadline), self.worker.poll_timeout());
                    self.announced = Some(deadline);
                }
                _ => {}
            }
        }
        self.drained_at =
            self.worker.machine().is_drained().then(|| self.drained_at.unwrap_or(now));
        self.check_deadline(now, may_be_due);
        self.check_holds(now);
    }

    // ---- jobs ----

    /// Ends the jobs that are done, records their load, and tries to begin another job.
    pub(super) fn work(
        &mut self,
        now: Instant,
        random: &mut Random,
        has_faults: bool,
        ends_holds_early: bool,
    ) {
        let partition = random.below(self.worker.terms().partitions.into());
        let partition = u16::try_from(partition).unwrap();
        if !has_faults || random.one_in(60) {
            self.failing = (has_faults && random.one_in(2)).then_some(partition);
        }
        self.end_jobs(now);
        self.record_loads(now);
        if self.jobs.len() == JOBS {
            return;
        }
        let hold = if random.one_in(8) {
            self.look_up(now, partition)
        } else {
            self.worker.begin_hold(now, self.failing.unwrap_or(partition))
        };
        let Some(hold) = hold else { return };
        assert!(self.worker.is_live(now, &hold) && self.worker.may_finish(now, &hold), "{hold:?}");
        let interval = Duration::from_millis(self.worker.terms().interval_millis.into());
        let is_in_notice = self.drained_at.is_some_and(|at| now < at.saturating_add(interval / 2));
        assert!(
            is_in_notice || !self.worker.machine().is_drained(),
            "a drained worker has begun {hold:?}"
        );
        let first = *self.tenures.entry(hold.partition()).or_insert(hold.token());
        assert_eq!(hold.token(), first, "the token has changed within a tenure");
        self.note_token(now, &hold);

        // Long jobs outlast the drain deadline and the lease.
        let longest = if has_faults { random.pick(&[1, 1, 4, 16]) } else { 1 } * INTERVAL / 2;
        let length = longest * u32::try_from(random.below(100)).unwrap() / 100;
        let is_leaked = has_faults && random.one_in(30);
        let mut job = Job {
            partition: hold.partition(),
            promised: self.worker.deadline(now, &hold),
            hold: Some(hold),
            ends_at: (!is_leaked).then(|| now.saturating_add(length)),
            is_void: false,
        };
        if let Some(hold) = job.hold.take_if(|_| ends_holds_early) {
            self.worker.end_hold(now, hold);
        }
        self.jobs.push(job);
    }

    fn end_jobs(&mut self, now: Instant) {
        for mut job in mem::take(&mut self.jobs) {
            if job.ends_at.is_some_and(|end| end <= now) {
                if self.failing == Some(job.partition) {
                    self.worker.record_failure(now, job.partition, "disk full");
                } else {
                    self.worker.record_success(job.partition);
                }
                if let Some(hold) = job.hold {
                    self.worker.end_hold(now, hold);
                }
            } else if job.ends_at.is_some() || !job.is_void || now < job.promised {
                if let Some(hold) = &job.hold {
                    job.promised = job.promised.max(self.worker.deadline(now, hold));
                }
                self.jobs.push(job);
            }
        }
    }

    /// Records uneven loads, so that a plan differs from sharing by count.
    fn record_loads(&mut self, now: Instant) {
        let time = now.saturating_duration_since(mem::replace(&mut self.worked_at, now));
        if self.balances {
            for partition in PartitionSet::all(self.worker.terms().partitions).iter() {
                let rate = if partition < 2 { 5.0 } else { 1.0 };
                self.worker.record_load(partition, rate * time.as_secs_f64());
            }
        }
    }

    fn look_up(&mut self, now: Instant, partition: u16) -> Option<Hold> {
        match self.worker.owner_of(now, partition) {
            Owner::Local(hold) => return Some(hold),
            Owner::Remote(peer) => {
                assert_ne!(peer.id(), self.id, "a worker forwards to itself");
                assert!(
                    peer.address().is_none_or(|published| published == address(peer.id())),
                    "{peer:?}"
                );
            }
            Owner::Unknown => self.worker.refresh_owners(now),
        }
        None
    }

    // ---- checks ----

    /// Asserts that a new hold has the same token as the valid holds on its partition. Queues the
    /// token for `World::check_tokens`, which compares it with those of other workers.
    fn note_token(&mut self, now: Instant, new: &Hold) {
        let holds = self.jobs.iter().filter_map(|job| job.hold.as_ref());
        for hold in holds.filter(|hold| hold.partition() == new.partition()) {
            let is_valid = self.worker.may_finish(now, hold);
            assert!(!is_valid || hold.token() == new.token(), "{new:?} beside {hold:?}");
        }
        self.new_tokens.push((new.partition(), new.token()));
    }

    /// Asserts that the deadline was announced, covers every drain and view request, and does not
    /// make the loop spin.
    fn check_deadline(&mut self, now: Instant, may_be_due: bool) {
        self.timer = self.worker.poll_timeout();
        self.views.retain(|(number, _)| self.worker.awaits_view(*number));
        let Some(timer) = self.timer else {
            return assert!(self.worker.is_stopped() && self.views.is_empty(), "no deadline");
        };
        assert_eq!(Some(timer), self.announced, "the deadline was not announced");
        assert!(timer > now || may_be_due, "a busy loop at {now:?}: {:?}", self.worker);

        assert!(self.views.len() <= 2, "{:?}", self.views);
        let interval = Duration::from_millis(self.worker.terms().interval_millis.into());
        let longest = 4 * (interval / 2).max(Duration::from_secs(1));
        for (number, sent_at) in &self.views {
            assert!(timer <= sent_at.saturating_add(longest), "view request {number} hangs");
        }
        for hold in &self.revoked {
            if !self.worker.may_finish(now, hold) {
                continue;
            }
            let is_covered = timer <= self.worker.deadline(now, hold);
            assert!(is_covered || self.worker.is_stopped(), "{hold:?} has no timer");
        }
    }

    /// Asserts that a void hold stays void, and that a drained worker has no valid one.
    fn check_holds(&mut self, now: Instant) {
        for job in &mut self.jobs {
            let may_finish =
                job.hold.as_ref().is_some_and(|hold| self.worker.may_finish(now, hold));
            let is_live = job.hold.as_ref().is_some_and(|hold| self.worker.is_live(now, hold));
            assert!(may_finish || !is_live, "{:?} is live but may not finish", job.hold);
            assert!(!(may_finish && job.is_void), "{:?} is valid again", job.hold);
            assert!(
                !(may_finish && self.worker.is_drained()),
                "a drained worker has {:?}",
                job.hold
            );
            job.is_void = !may_finish;
        }
    }
}
