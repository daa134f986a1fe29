//! Simulated processes that embed a [`Worker`], without a driver.
//!
//! Each process uses only the worker's public interface, as a user's own loop would. It reads its
//! fencing token and its deadlines from holds, so the simulator checks the same guarantees that a
//! user's job relies on. When partitions are revoked, the process keeps their holds for a while, to
//! simulate work that takes time to drain.

use std::mem;
use std::time::Duration;

use n_and_i::partitions::worker::{Hold, Output as WorkerOutput, Settings};
use n_and_i::partitions::{self, PartitionSet, Worker};
use n_and_i::{Reason, Terms};
use n_and_i_core::{AttemptId, Instant, Timing, WorkerId};

use super::messages::{self, Input};
use crate::clock::WorkerClock;
use crate::process::{DRAIN, Grant, Output, PartitionLease, Process, Program, Report};
use crate::random::Random;
use crate::server::{Answer, Incarnation};

/// A consumer's mean drain time in runs with faults, in intervals. With this mean, one consumer in
/// 150 takes longer than the drain timeout.
const SLOW: f64 = 0.4;

/// The drain timeout, in intervals. It is as long as a lease, so it never shortens the deadline of
/// a hold on an owned partition. The process can therefore read the lease's expiry from the
/// deadline of such a hold.
const DRAIN_TIMEOUT: u32 = 2;

/// Starts partition workers, whose consumers are modelled as a drain delay before each release.
#[derive(Debug)]
pub(crate) struct PartitionWorkers {
    partitions: i32,
    standby: f64,
    /// The mean drain time, in intervals.
    drain: f64,
    random: Random,
}

impl PartitionWorkers {
    /// Creates the program. `standby` is how many intervals a new worker waits for a hand-off.
    pub(crate) fn new(partitions: i32, standby: f64, is_fault_free: bool, seed: u64) -> Self {
        let drain = if is_fault_free { DRAIN.0 } else { SLOW };
        Self { partitions, standby, drain, random: Random::new(!seed) }
    }
}

impl Program for PartitionWorkers {
    type Process = PartitionWorker;

    fn start(
        &mut self,
        who: Incarnation,
        timing: Timing,
        clock: WorkerClock,
        now: u64,
    ) -> PartitionWorker {
        let now = clock.at(now);
        let interval = timing.interval();
        let settings = Settings::new(Terms::new(interval, Some(self.partitions)).into())
            .with_standby(interval.mul_f64(self.standby))
            .with_drain_timeout(DRAIN_TIMEOUT * interval);
        PartitionWorker {
            worker: Worker::new(who.id(), settings, now),
            id: who.id(),
            now,
            drain_window: interval / 4,
            lease: None,
            revoked: Vec::new(),
            drain: interval.mul_f64(self.random.exponential(self.drain)),
            drained_at: None,
            has_drained: false,
        }
    }
}

#[derive(Debug)]
pub(crate) struct PartitionWorker {
    worker: Worker,
    id: WorkerId,
    now: Instant,
    /// The last part of a lease, in which no hold can begin.
    drain_window: Duration,
    lease: Option<PartitionLease>,
    /// The holds on revoked partitions, which end at `drained_at`.
    revoked: Vec<Hold>,
    /// The consumer's drain time.
    drain: Duration,
    drained_at: Option<Instant>,
    has_drained: bool,
}

impl PartitionWorker {
    /// Begins a hold on each partition of a new assignment, to learn the latest fencing token.
    fn adopt(&mut self, partitions: PartitionSet) -> Output {
        let mut token = 0;
        for partition in partitions.iter() {
            if let Some(hold) = self.worker.begin_hold(self.now, partition) {
                token = token.max(hold.token());
                self.worker.end_hold(self.now, hold);
            }
        }
        let now = self.now;
        self.lease = Some(PartitionLease { partitions, token, ends: now, drain_until: now });
        self.read_deadlines();
        self.lease().map_or(Output::OwnNothing(Reason::Expired), Output::Own)
    }

    /// Reads the lease's deadlines from a new hold. This is needed because the worker emits no
    /// output when a renewal extends them.
    fn read_deadlines(&mut self) {
        let Some(lease) = &mut self.lease else { return };
        let first = lease.partitions.iter().next();
        let hold = first.and_then(|partition| self.worker.begin_hold(self.now, partition));
        let Some(hold) = hold else {
            self.lease = None;
            return;
        };
        lease.drain_until = self.worker.deadline(self.now, &hold);
        let expiry = Duration::from_nanos(lease.drain_until.as_nanos());
        lease.ends = Instant::from_elapsed(expiry.saturating_sub(self.drain_window));
        self.worker.end_hold(self.now, hold);
    }
}

impl Process for PartitionWorker {
    const IS_OBSERVED: bool = true;

    fn id(&self) -> WorkerId {
        self.id
    }

    fn answer(&mut self, now: Instant, attempt: AttemptId, answer: Answer) {
        self.now = now;
        Input::from_answer(attempt, answer).apply(&mut self.worker, now);
    }

    fn run(&mut self, now: Instant) {
        self.now = now;
        self.worker.handle_timeout(now);
        if self.drained_at.take_if(|at| *at <= now).is_some() {
            self.has_drained = true;
            for hold in self.revoked.drain(..) {
                self.worker.end_hold(now, hold);
            }
        }
    }

    fn stop(&mut self, now: Instant) {
        self.now = now;
        self.worker.handle_leave(now);
    }

    fn poll_output(&mut self) -> Option<Output> {
        while let Some(output) = self.worker.poll_output() {
            match output {
                WorkerOutput::Ask(request) => {
                    return Some(Output::Ask(messages::lease_request(request)));
                }
                WorkerOutput::AskView { number, request } => {
                    return Some(Output::Ask(messages::view_request(number, request)));
                }
                WorkerOutput::Own(partitions) => return Some(self.adopt(partitions)),
                WorkerOutput::Expire(reason) => {
                    self.lease = None;
                    return Some(Output::OwnNothing(idle_reason(reason)));
                }
                WorkerOutput::Revoke(holds) => {
                    self.revoked.extend(holds);
                    self.drained_at.get_or_insert(self.now.saturating_add(self.drain));
                }
                WorkerOutput::Report(report) => {
                    return Some(Output::Report(Report::Leasing(report)));
                }
                _ => {}
            }
        }
        self.read_deadlines();
        None
    }

    fn deadline(&self) -> Option<Instant> {
        let timeout = self.worker.poll_timeout()?;
        Some(self.drained_at.map_or(timeout, |at| at.min(timeout)))
    }

    fn lease(&self) -> Option<Grant> {
        self.lease.clone().map(Grant::Partitions)
    }

    fn drain_until(&mut self) -> Option<Instant> {
        let now = self.now;
        // The consumer abandons the work whose hold has expired.
        self.revoked.retain(|hold| self.worker.may_finish(now, hold));
        // The earliest revocation has the earliest deadline.
        let hold = self.revoked.first()?;
        Some(self.worker.deadline(now, hold))
    }

    fn has_drained(&mut self) -> bool {
        mem::take(&mut self.has_drained)
    }

    fn is_done(&self) -> bool {
        self.worker.is_stopped()
    }
}

fn idle_reason(reason: partitions::Reason) -> Reason {
    match reason {
        partitions::Reason::Starting => Reason::Starting,
        partitions::Reason::NoPartition => Reason::NoPartition,
        partitions::Reason::Expired => Reason::Expired,
        partitions::Reason::Stopped => Reason::Stopped,
        _ => Reason::Rebalancing,
    }
}
