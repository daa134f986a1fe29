//! Random faults of workers and of the server, and random commands.

use std::time::Duration;

use n_and_i_core::partitions::PartitionSet;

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
            6 => {
                let until = self.now + self.random.below(6 * LENGTH);
                if let Some(process) = self.processes.get_mut(&any) {
                    process.is_frozen = true;
                    self.at(until, Event::Resume(any));
                }
            }
            7 if !self.mixes_terms => self.lose_data(),
            8 | 9 if !self.snapshots.is_empty() => {
                // A failover, or a restart from the disk: the latest writes are lost.
                let at = self.random.index(self.snapshots.len());
                let (since, state) = self.snapshots[at].clone();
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

    /// May drain or resume the worker, or pin its partitions. A bare machine may get a plan that
    /// ignores the others and the partition count.
    fn steer(&mut self, worker: usize) {
        let Some(process) = self.processes.get(&worker) else { return };
        if !self.registry.can_steer(process.id) {
            return;
        }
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
