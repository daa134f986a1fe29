//! Random faults of workers and of the server, and random commands.

use std::time::Duration;

use n_and_i_core::partitions::{Answer, PartitionSet};

use super::network::{Message, Reply};
use super::program::Program;
use super::{Event, LENGTH, MICRO, Order, Store, World};

/// How often the simulation injects faults.
#[derive(Clone, Copy)]
pub struct Faults {
    /// One in this many messages is lost, delayed or duplicated.
    pub messages: u64,
    /// The mean time between faults of workers and of the server.
    pub every: Duration,
    /// Whether the registry detects data loss. If not, a failover rolls back at most a tenth of an
    /// interval.
    pub is_sure: bool,
}

impl<S: Store> World<S> {
    pub(super) fn misbehave(&mut self) {
        let Some(Faults { every, is_sure, .. }) = self.faults else { return };
        let next = self.now + self.random.below(2 * u64::try_from(every.as_nanos()).unwrap());
        let present = self.workers();
        let any = if present.is_empty() { 0 } else { present[self.random.index(present.len())] };
        if self.steers {
            for &worker in &present {
                self.steer(worker);
            }
        }
        match self.random.below(12) {
            0..3 if present.len() < 5 => self.start(),
            3 if self.random.one_in(2) => self.crash(any),
            3 => self.input(any, Program::stop),
            4 | 5 => self.leave(any),
            6 => self.freeze(any, 6 * LENGTH),
            7 if !self.mixes_terms => self.lose_data(),
            8 | 9 if !self.snapshots.is_empty() => {
                let snapshot = self.random.index(self.snapshots.len());
                self.fail_over(snapshot);
            }
            10 => {
                self.away_until = self.now + self.random.below(3 * LENGTH);
                self.hangs = self.random.one_in(2);
            }
            11 if is_sure => self.clock += self.random.below(8 * LENGTH / MICRO),
            11 => self.clock = 1_800_000_000_000_000 + self.random.below(LENGTH / MICRO / 25),
            _ => {}
        }
        self.at(next, Event::Fault);
    }

    /// Freezes a worker for up to `longest` nanoseconds.
    pub(super) fn freeze(&mut self, worker: usize, longest: u64) {
        let until = self.now + self.random.below(longest);
        if let Some(process) = self.processes.get_mut(&worker) {
            process.is_frozen = true;
            self.at(until, Event::Resume(worker));
        }
    }

    /// Loses the writes since a snapshot, as a failover or a restart from the disk does. Does
    /// nothing if the registry would hide a greater loss than the protocol assumes.
    fn fail_over(&mut self, snapshot: usize) {
        let Some(Faults { is_sure, .. }) = self.faults else { return };
        let (since, state) = self.snapshots[snapshot].clone();
        if is_sure || self.now - since < LENGTH / 10 {
            self.registry.go_back(&state);
            self.server += 1;
            self.snapshots.clear();
            if !is_sure {
                // The failover takes longer than the skew between the servers' clocks.
                (self.away_until, self.hangs) = (self.now + LENGTH / 20, false);
            }
        }
    }

    /// If the registry has just granted partitions with this reply, may lose that write in a
    /// failover. A copy of the request then reaches the new primary.
    pub(super) fn lose_grant(&mut self, worker: usize, request: &Message, reply: &Reply) {
        let Reply::Lease(_, Some(Answer::Renewed(renewed))) = reply else { return };
        let is_grant = renewed.has.as_ref().is_some_and(|granted| !granted.partitions.is_empty());
        if !is_grant || self.faults.is_none() || !self.random.one_in(3) {
            return;
        }
        self.fail_over(self.snapshots.len() - 1);
        // The worker gets the reply, and then cannot confirm it for a while. Meanwhile the others
        // can take the same partitions.
        let longest = self.random.pick(&[LENGTH / 8, LENGTH, 4 * LENGTH]);
        self.at(self.now + LENGTH / 20, Event::Freeze(worker, longest));
        let late = self.away_until + self.random.below(longest);
        self.at(late, Event::Arrive(worker, request.clone(), false));
    }

    /// May drain or resume the worker, or pin its partitions. A bare machine may get a plan that
    /// ignores the others and the partition count.
    fn steer(&mut self, worker: usize) {
        let Some(process) = self.processes.get(&worker) else { return };
        let is_bare = process.embedder().is_none();
        let beyond = PartitionSet::all(self.partitions + 2);
        match self.random.below(12) {
            0 => {
                let is_forced = self.random.one_in(2);
                self.input(worker, |program, now| program.drain(now, is_forced));
            }
            1..4 => self.resume(worker),
            4 if is_bare => self.plan(worker, None),
            5 | 6 if is_bare => {
                let planned = beyond.iter().filter(|_| self.random.one_in(2)).collect();
                self.plan(worker, Some(planned));
            }
            4 if self.random.one_in(2) => self.command(worker, Order::Drain),
            5 => self.command(worker, Order::Resume),
            6 | 7 if !is_bare => {
                let rarity = self.random.pick(&[1, 2, 8]);
                let pinned = beyond.iter().filter(|_| self.random.one_in(rarity)).collect();
                self.input(worker, |program, _| program.pin(pinned));
            }
            _ => {}
        }
    }

    /// Makes the registry unreachable for this long.
    pub fn go_away(&mut self, time: Duration) {
        self.away_until = self.now + u64::try_from(time.as_nanos()).unwrap();
    }

    /// Restarts the registry without its data.
    pub fn lose_data(&mut self) {
        self.registry.lose_data();
    }

    /// Ends all faults: wakes frozen workers, undoes random plans, pins and drains, and starts one
    /// more worker.
    pub fn recover(&mut self) {
        (self.faults, self.away_until) = (None, 0);
        let workers: Vec<_> = self.processes.keys().copied().collect();
        for worker in workers {
            self.handle(Event::Resume(worker));
            if self.steers {
                if self.processes.get(&worker).is_some_and(|process| process.embedder().is_none()) {
                    self.plan(worker, None);
                }
                self.input(worker, |program, _| program.pin(PartitionSet::new()));
                self.resume(worker);
            }
        }
        self.start();
    }
}
