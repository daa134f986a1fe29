//! The operator: rolls out releases during storms, and waits for recovery after each storm.

use std::time::Duration;

use n_and_i::partitions::{self, Era, ViewReply};
use n_and_i_core::{ServerTime, Timing};

use super::forwarding::SharedNetwork;
use super::ledger::SharedLedger;
use super::pod::{Pod, Surroundings};
use super::profile::Loop;
use super::release::{OPERATIONS, Operation, Release};
use super::sabotage::{Saboteur, read};
use crate::Scenario;
use crate::clock::WorkerClock;
use crate::process::{Process, Program, Replica, Step};
use crate::random::Random;
use crate::rehearsal::{Time, TrueTime};
use crate::replication::ReplicatedStore;
use crate::server::{Answer, Incarnation};

const SECOND: u64 = 1_000_000_000;

pub(super) struct Deployment {
    current: Release,
    previous: Release,
    operations: Vec<Operation>,
    /// How many extra processes a rollout starts before it stops an old one.
    surge: usize,
    /// The probability that a process starts with a mistaken interval during a storm.
    misconfigured: f64,
    /// The longest time between two steps, in nanoseconds.
    pace: u64,
    /// The scenario's interval. If the world starts a process with another one, a fault has asked
    /// for it, and it overrides the release's interval.
    default_interval: Duration,
    saboteur: Saboteur,
    true_time: TrueTime,
    ledger: SharedLedger,
    network: Option<SharedNetwork>,
    random: Random,
    trace: bool,
}

impl Deployment {
    pub(super) fn new(
        scenario: &Scenario,
        ledger: SharedLedger,
        network: Option<SharedNetwork>,
        mut random: Random,
        trace: bool,
    ) -> Self {
        let mut current = Release::generate(scenario.workers, &mut random);
        if network.is_some() || ledger.lock().database.is_some() {
            // Start with partitions, because pairs have no lookups and no state. An operation may
            // still switch to pairs later.
            current.partitions.get_or_insert(4);
        }
        if ledger.lock().spawning.is_some() && random.chance(0.5) {
            // Favour pairs, because they wait for clones only in a hand-off, which is rare.
            current.partitions = None;
        }
        let true_time = ledger.lock().history.true_time.clone();
        Self {
            current,
            previous: current,
            operations: OPERATIONS.iter().copied().filter(|_| random.chance(0.35)).collect(),
            surge: random.pick(&[0, 1, 1, 5]),
            misconfigured: random.pick(&[0.0, 0.0, 0.0, 0.2]),
            pace: random.pick(&[1, 3, 6]) * SECOND,
            default_interval: scenario.timing.interval(),
            saboteur: Saboteur::new(ledger.clone(), random.fork()),
            true_time,
            ledger,
            network,
            random,
            trace,
        }
    }

    fn begin_operation(&mut self, (name, edit): Operation) {
        let mut next = Release {
            version: self.current.version.max(self.previous.version) + 1,
            ..self.current
        };
        edit(&mut next, &self.previous, &mut self.random);
        let mut ledger = self.ledger.lock();
        if ledger.history.running().all(|pod| pod.release.shares_a_server_with(&next)) {
            ledger.count(name, 1);
            for pod in &mut ledger.history.pods {
                pod.is_kept = false;
            }
            self.previous = std::mem::replace(&mut self.current, next);
        }
    }

    /// Leaves drained processes of an outdated release running until the next operation, instead of
    /// replacing them. Returns the other replicas.
    fn keep_drained(&self, replicas: &[Replica]) -> Vec<Replica> {
        let mut ledger = self.ledger.lock();
        let mut others = Vec::new();
        for &who in replicas {
            let pod = ledger.history.pod(who);
            let is_outdated = pod.release.version != self.current.version;
            // Keep none if the new release uses pairs. A drained worker gives up the group's name
            // when it sees that others are refused, but it cannot see refused workers that use
            // pairs. It would lock them out for good.
            let may_keep = is_outdated && self.current.partitions.is_some();
            if pod.is_drained && may_keep && !pod.is_kept {
                pod.is_kept = true;
                ledger.count("kept drained workers", 1);
            } else if !pod.is_kept {
                others.push(who);
            }
        }
        others
    }

    /// Returns the release for a new process. During a rollout, an old process may come back.
    fn release_to_start(&mut self) -> Release {
        let history = &self.ledger.lock().history;
        if history.is_storming && self.random.chance(self.misconfigured) {
            let interval = self.current.interval / 4 * self.random.pick(&[1, 2, 6]);
            return Release { version: u32::MAX, interval, ..self.current };
        }
        let may_return = history.is_storming
            && self.previous.shares_a_server_with(&self.current)
            && history.running().all(|pod| pod.release.shares_a_server_with(&self.previous));
        if may_return && self.random.chance(0.1) { self.previous } else { self.current }
    }
}

impl Program for Deployment {
    type Process = Pod;

    const SERVERS: usize = 2;

    fn start(&mut self, who: Incarnation, timing: Timing, clock: WorkerClock, now: u64) -> Pod {
        let mut release = self.release_to_start();
        if timing.interval() != self.default_interval {
            release.interval = timing.interval();
        }
        if self.ledger.lock().spawning.is_some() {
            release.consumer.main_loop = Loop::BesideNext;
        }
        let time = Time::new(self.true_time.clone(), clock);
        let surroundings =
            Surroundings { ledger: self.ledger.clone(), network: self.network.clone() };
        let mut pod = Pod::new(
            who,
            &release,
            timing.gap(),
            time,
            surroundings,
            self.random.fork(),
            self.trace,
        );
        pod.run(clock.at(now));
        pod
    }

    fn at(&mut self, now: u64) {
        self.true_time.set(now);
        if let Some(network) = &self.network {
            network.advance_to(Duration::from_nanos(now));
        }
        let database = self.ledger.lock().database.clone();
        if let Some(database) = database {
            database.advance(&self.ledger);
        }
    }

    fn operate(&mut self, replicas: &[Replica]) -> Option<Step> {
        let replicas = self.keep_drained(replicas);
        let mut ledger = self.ledger.lock();
        let outdated = replicas
            .iter()
            .copied()
            .find(|&who| ledger.history.pod(who).release.version != self.current.version);
        let wanted = self.current.replicas + outdated.map_or(0, |_| self.surge);
        let start = replicas.len() < wanted;
        let stop = if start { None } else { outdated.or(replicas.get(wanted).copied()) };
        let is_rolling = start || stop.is_some();
        if is_rolling {
            ledger.history.disturb(Duration::ZERO);
        }
        ledger.check_progress();
        let may_operate = ledger.history.is_storming && !self.operations.is_empty();
        // The old group can be gone before a new worker has seen it, and so can the record of the
        // move. The new workers then wait, and their error tells the operator to end the move.
        let must_end_move = !ledger.history.is_storming
            && !is_rolling
            && self.current.moved_from.is_some()
            && ledger.history.running().any(|pod| pod.misses_old_group && !pod.is_kept);
        drop(ledger);
        if must_end_move {
            self.begin_operation(("end of a waiting move", |next, _, _| next.moved_from = None));
        } else if may_operate && self.random.chance(if is_rolling { 0.02 } else { 0.12 }) {
            let operation = self.random.pick(&self.operations);
            self.begin_operation(operation);
        }
        let next = self.true_time.get() + self.random.between(1, self.pace);
        Some(Step { start, stop, kill: None, next })
    }

    fn is_recovering(&self) -> bool {
        let has_calm_calls = self.network.as_ref().is_some_and(SharedNetwork::has_calm_calls);
        has_calm_calls || !self.ledger.lock().has_recovered
    }

    fn has_failed(&self) -> bool {
        self.ledger.lock().has_failed()
    }

    fn on_answer(&mut self, answer: &Answer, store: &mut ReplicatedStore, at: ServerTime) -> bool {
        let store = store.edit();
        if let Answer::Leased(answer) = answer
            && let partitions::Answer::Occupied { terms, .. } = **answer
        {
            self.ledger.lock().history.refuse(terms);
        }
        // Check the notes only until the saboteur has forged one. A forged note can publish a wrong
        // address, or falsely call another worker unreachable.
        if let (Some(network), Answer::Viewed(ViewReply::Published { .. })) =
            (&self.network, answer)
            && !self.saboteur.has_forged_notes()
            && let Some(view) = read(store, at)
        {
            network.check_notes(&view);
        }
        self.saboteur.act(answer, store, at)
    }

    fn on_weather(&mut self, storming: bool) {
        let mut ledger = self.ledger.lock();
        ledger.has_recovered = false;
        ledger.history.set_weather(storming);
    }

    fn on_stall(&mut self, who: Incarnation, until: u64) {
        self.ledger.lock().history.pod(who).stalled_until = Duration::from_nanos(until);
    }

    fn on_data_loss(&mut self, server: usize) {
        self.ledger.lock().history.lose_data(server);
    }

    fn on_clock_step(&mut self, server: usize, micros: i64) {
        self.ledger.lock().history.step_clock(server, micros);
    }

    fn on_era(&mut self, server: usize, era: Era) {
        self.ledger.lock().history.announce_era(server, era);
    }
}
