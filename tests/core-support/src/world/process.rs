//! A process: its program, its clock, and the loop that runs the program.

use n_and_i_core::partitions::{Answer, Machine, PartitionSet};
use n_and_i_core::{Instant, WorkerId};

use super::embedder::Embedder;
use super::network::Reply;
use super::program::Program;
use super::{Broken, Event, LENGTH, MICRO, Store, World};

#[derive(Clone, Copy)]
pub(super) struct Clock {
    pub(super) offset: u64,
    /// In parts per million.
    pub(super) drift: i64,
}

impl Clock {
    pub(super) fn read(self, now: u64) -> Instant {
        let elapsed = u128::from(now) * self.rate() / 1_000_000;
        Instant::from_nanos(self.offset + u64::try_from(elapsed).unwrap())
    }

    /// Returns the first simulated time at which the clock has reached this reading.
    fn reaches(self, reading: Instant) -> u64 {
        let elapsed = u128::from(reading.as_nanos().saturating_sub(self.offset));
        u64::try_from((elapsed * 1_000_000).div_ceil(self.rate())).unwrap()
    }

    fn rate(self) -> u128 {
        u128::try_from(1_000_000 + self.drift).unwrap()
    }
}

pub(super) struct Process {
    pub(super) id: WorkerId,
    pub(super) program: Program,
    clock: Clock,
    pub(super) is_frozen: bool,
    pub(super) missed: Vec<Event>,
    wakes: u64,
    /// When the consumer finishes with revoked partitions.
    done_at: Option<u64>,

    /// When the latest lease request was sent. `heard` lists the number and arrival time of each
    /// renewal in this era. Both serve to disable rules.
    pub(super) sent: u64,
    pub(super) heard: Vec<(u64, u64)>,
    /// The nanoseconds by which `Broken::LeaseStart` extends the lease. `unfinished` is for
    /// `Broken::Finished`: until which time which released partitions are still in use.
    stretch: u64,
    pub(super) unfinished: (u64, PartitionSet),
}

impl Process {
    pub(super) fn new(id: WorkerId, program: Program, clock: Clock) -> Self {
        Self {
            id,
            program,
            clock,
            is_frozen: false,
            missed: Vec::new(),
            wakes: 0,
            done_at: None,
            sent: 0,
            heard: Vec::new(),
            stretch: 0,
            unfinished: (0, PartitionSet::new()),
        }
    }

    pub(super) fn machine(&self) -> &Machine {
        self.program.machine()
    }

    pub(super) fn embedder(&self) -> Option<&Embedder> {
        match &self.program {
            Program::Bare(..) => None,
            Program::Whole(embedder) => Some(embedder),
        }
    }

    pub(super) fn clock(&self, now: u64) -> Instant {
        self.clock.read(now)
    }

    /// Returns the partitions that the consumer may work on.
    pub(super) fn works_on(&self, now: u64) -> PartitionSet {
        let clock = self.clock(now);
        let leased = self.machine().lease().filter(|lease| {
            clock.as_nanos() < lease.drain_until.as_nanos().saturating_add(self.stretch)
        });
        let leased = leased.map_or_default(|lease| lease.partitions);
        let finishing = self.machine().finish_by().is_some_and(|by| clock < by);
        let leased = if finishing { leased.union(self.machine().giving()) } else { leased };
        let leased = match self.embedder().map(|embedder| embedder.held(clock)) {
            Some(held) if !held.is_empty() => leased.union(&held),
            _ => leased,
        };
        if now < self.unfinished.0 { leased.union(&self.unfinished.1) } else { leased }
    }

    fn hear(&mut self, answer: &Answer, now: u64) {
        match answer {
            Answer::Renewed(renewed) => self.heard.push((renewed.number, now)),
            Answer::NewEra { .. } => self.heard.clear(),
            _ => {}
        }
    }
}

impl<S: Store> World<S> {
    /// Gives a wake-up, a reply or a turn of its jobs to a process, or keeps that for later if the
    /// process is frozen.
    pub(super) fn deliver(&mut self, worker: usize, event: Event) {
        let now = self.now;
        let Some(process) = self.processes.get_mut(&worker) else { return };
        if process.is_frozen {
            return process.missed.push(event);
        }
        let clock = process.clock(now);
        match event {
            Event::Wake(_, wakes) if wakes == process.wakes => {
                // Call `handle_timeout` only at a deadline that the program has reported. Extra
                // calls would hide a deadline that it forgets to report.
                if process.program.poll_timeout().is_some_and(|deadline| deadline <= clock) {
                    process.program.handle_timeout(clock);
                }
                if process.done_at.take_if(|done| *done <= now).is_some() {
                    // Partitions need not drain together: sometimes only the lower half finishes.
                    let giving = process.machine().giving();
                    let is_all = self.drains_at_once || process.wakes % 2 == 0;
                    let count = if is_all { giving.len() } else { giving.len().div_ceil(2) };
                    let finished = giving.lowest(count);
                    process.program.finish(clock, &finished);
                }
            }
            Event::Reply(_, reply) => {
                if let Reply::Lease(_, Some(answer)) = &reply {
                    process.hear(answer, now);
                    if self.broken == Some(Broken::LeaseStart) {
                        process.stretch = now - process.sent;
                    }
                }
                process.program.handle_reply(clock, reply);
            }
            Event::Work(_) => {
                let Some(embedder) = process.program.embedder() else { return };
                let ends_holds_early = self.broken == Some(Broken::Hold);
                embedder.work(clock, &mut self.random, self.faults.is_some(), ends_holds_early);
                let next = now + self.random.below(LENGTH);
                self.at(next, Event::Work(worker));
            }
            _ => return,
        }
        self.go_on(worker);
    }

    /// Performs the program's outputs, checks its ownership, and sets its timer.
    pub(super) fn go_on(&mut self, worker: usize) {
        self.release_early(worker);
        let Some(process) = self.processes.get_mut(&worker) else { return };
        let clock = process.clock(self.now);
        process.program.poll(clock);
        if process.machine().is_stopped() && process.works_on(self.now).is_empty() {
            self.processes.remove(&worker);
            return;
        }
        if process.machine().finish_by().is_none() {
            process.done_at = None;
        } else if process.done_at.is_none() {
            let longest = if self.drains_at_once { 0 } else { LENGTH * 2 };
            process.done_at = Some(self.now + self.random.below(longest));
        }
        let deadline = process.program.poll_timeout().map(|time| process.clock.reaches(time));
        let wake = deadline.into_iter().chain(process.done_at).min();
        process.wakes += 1;
        let event = Event::Wake(worker, process.wakes);
        let messages = process.program.take_messages();
        let holds = process.program.embedder().map_or_default(Embedder::take_tokens);

        if let Some(wake) = wake {
            // A late timer is one of the faults.
            let is_late = self.faults.is_some() && self.random.one_in(2);
            let delay = if is_late { self.random.below(3_000 * MICRO) } else { 0 };
            self.at(wake + delay, event);
        }
        self.check(worker, &holds);
        self.check_tokens(worker, &holds);
        for message in messages {
            self.send(worker, message);
        }
    }
}
