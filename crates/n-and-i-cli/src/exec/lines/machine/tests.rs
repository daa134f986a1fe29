//! Random histories of a lease, two slow pipes and a program that repeats and anticipates
//! acknowledgements.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;

use n_and_i_core_support::effort::{chosen_seed, seeds};
use rand::{RngExt as _, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use super::*;

const PARTITIONS: i32 = 4;
const LEASE: Duration = Duration::from_secs(10);
const TIME_TO_FINISH: Duration = Duration::from_secs(6);

struct Lease {
    is_live: Cell<bool>,
    deadline: Cell<Instant>,
    due: Cell<Instant>,
}

impl Grant for Rc<Lease> {
    /// The worst case: all grants look alike.
    fn token(&self) -> i64 {
        7
    }

    fn is_live(&self) -> bool {
        self.is_live.get()
    }

    fn deadline(&self) -> Instant {
        self.deadline.get()
    }
}

struct World {
    machine: Machine<Rc<Lease>>,
    now: Instant,
    leases: BTreeMap<i32, Rc<Lease>>,
    input: VecDeque<Event>,
    /// The program's partitions, each with its id once it is lost.
    working: BTreeMap<i32, Option<u64>>,
    /// All acknowledgements so far. Each may arrive at any time, and more than once.
    written: Vec<(i32, u64)>,
    kills: usize,
}

impl World {
    fn new() -> Self {
        Self {
            machine: Machine::new(TIME_TO_FINISH),
            now: Instant::ORIGIN,
            leases: BTreeMap::new(),
            input: VecDeque::new(),
            working: BTreeMap::new(),
            written: Vec::new(),
            kills: 0,
        }
    }

    fn grant(&mut self, partition: i32) {
        let deadline = self.now.saturating_add(LEASE);
        for lease in self.leases.values().filter(|lease| self.now < lease.deadline()) {
            lease.deadline.set(deadline);
        }
        self.leases.entry(partition).or_insert_with(|| {
            let lease =
                Lease { is_live: true.into(), deadline: deadline.into(), due: NEVER.into() };
            let lease = Rc::new(lease);
            self.machine.handle_grant(partition, Rc::clone(&lease));
            lease
        });
    }

    fn revoke(&mut self, partition: i32) {
        if let Some(lease) = self.leases.get(&partition) {
            lease.is_live.set(false);
            lease.due.set(lease.due.get().min(self.now.saturating_add(TIME_TO_FINISH)));
            self.machine.handle_revocation(self.now, partition);
        }
    }

    fn pass(&mut self, millis: u64) {
        self.now = self.now.saturating_add(Duration::from_millis(millis));
        for lease in self.leases.values().filter(|lease| self.now >= lease.deadline()) {
            lease.is_live.set(false);
        }
    }

    fn send(&mut self) {
        let event = self.machine.poll_event(self.now);
        if let Some(Event::Gained { partition, .. }) = event {
            assert!(self.leases[&partition].is_live());
        }
        self.input.extend(event);
    }

    fn read(&mut self) {
        match self.input.pop_front() {
            Some(Event::Gained { partition, .. }) => {
                assert_eq!(self.working.insert(partition, None), None);
            }
            Some(Event::Lost { partition, id, .. }) => {
                assert_eq!(self.working.insert(partition, Some(id)), Some(None));
            }
            None => {}
        }
    }

    fn finish(&mut self, partition: i32) {
        if let Some(&Some(id)) = self.working.get(&partition) {
            self.working.remove(&partition);
            self.written.push((partition, id));
        }
    }

    fn deliver(&mut self, age: usize) {
        if let Some(&(partition, id)) = self.written.iter().nth_back(age) {
            let _ = self.machine.handle_released(partition, id);
        }
    }

    /// Guesses the right id before the `lost` line is sent.
    fn anticipate(&mut self, partition: i32) {
        if self.input.is_empty() && self.working.get(&partition) == Some(&None) {
            let id = self.machine.run.held[&partition].id;
            assert_eq!(self.machine.handle_released(partition, id), Err(Rejection::NotLost));
        }
    }

    fn die(&mut self) {
        self.input.clear();
        self.working.clear();
        self.machine.handle_death();
    }

    fn step(&mut self, random: &mut Xoshiro256PlusPlus) {
        let partition = random.random_range(0..PARTITIONS);
        match random.random_range(0..200) {
            0 => self.die(),
            1 => self.machine.handle_disconnect(self.now),
            2 => self.machine.handle_expiry(partition),
            3..5 => self.pass(random.random_range(0..12_000)),
            5..20 => self.pass(random.random_range(0..1_000)),
            20..40 => self.grant(partition),
            40..55 => self.revoke(partition),
            55..90 => self.send(),
            90..125 => self.read(),
            125..155 => self.finish(partition),
            155..165 => self.anticipate(partition),
            165..175 => drop(self.machine.handle_connect()),
            _ => self.deliver(random.random_range(0..4)),
        }
        if self.machine.poll_action(self.now) == Some(Action::Kill) {
            self.kills += 1;
            self.die();
        }
        self.check();
    }

    /// Asserts that no other worker can get a partition while the program works on it.
    fn check(&mut self) {
        self.leases.retain(|_, lease| Rc::strong_count(lease) > 1);
        for partition in self.working.keys() {
            let lease = self.leases.get(partition).expect("a partition in use is not released");
            let limit = lease.deadline().min(lease.due.get());
            assert!(self.now < limit && self.machine.deadline() <= limit);
        }
    }

    /// Lets the program catch up.
    fn settle(&mut self) {
        self.machine.handle_connect();
        for partition in (0..PARTITIONS).cycle().take(32) {
            self.send();
            self.read();
            self.finish(partition);
            self.deliver(0);
            self.check();
        }
    }
}

#[test]
fn partitions_stay_exclusive_in_random_histories() {
    let mut kills = 0;
    let mut acknowledgements = 0;
    for seed in seeds(1..=200, 1..=200) {
        println!("SEED={seed}");
        let mut world = World::new();
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        (0..1_000).for_each(|_| world.step(&mut random));
        kills += world.kills;
        acknowledgements += world.written.len();

        // A new program gets every partition, and has no deadline once it has released them.
        world.die();
        world.settle();
        (0..PARTITIONS).for_each(|partition| world.grant(partition));
        world.settle();
        assert!(world.working.keys().copied().eq(0..PARTITIONS));
        (0..PARTITIONS).for_each(|partition| world.revoke(partition));
        world.settle();
        assert_eq!((world.leases.len(), world.machine.deadline()), (0, NEVER));
    }
    let is_replay = chosen_seed().is_some();
    assert!(is_replay || kills.min(acknowledgements) > 500, "{kills} {acknowledgements}");
}

#[test]
fn an_unconnected_program_holds_no_partition_and_gets_the_stop_signal_at_once() {
    let mut world = World::new();
    world.grant(0);
    assert_eq!(world.machine.poll_event(world.now), None);
    assert_eq!(world.machine.poll_action(world.now), None);
    world.revoke(0);
    world.check();
    assert!(world.leases.is_empty());
    world.machine.handle_stop(world.now);
    assert_eq!(world.machine.poll_action(world.now), Some(Action::SendStopSignal));
    assert!(!world.machine.handle_connect());
    assert!(world.machine.is_signalled());
    assert_eq!(world.machine.poll_action(world.now), None);
    world.pass(6_000);
    assert_eq!(world.machine.poll_action(world.now), Some(Action::Kill));
}

#[test]
fn a_shutdown_drains_then_closes_the_input_then_signals_then_kills() {
    let mut world = World::new();
    world.grant(0);
    world.settle();
    world.machine.handle_stop(world.now);
    // The notice period of an announced stop does not shorten the drain timeout.
    world.pass(1_250);
    world.revoke(0);
    world.grant(1);
    world.pass(500);
    assert_eq!(world.machine.poll_action(world.now), None);
    world.send();
    assert_eq!(world.input, [Event::Lost { partition: 0, token: 7, id: 1, drain_seconds: 5.5 }]);
    world.settle();
    assert_eq!(world.machine.poll_action(world.now), Some(Action::CloseInput));
    for (millis, action) in [(1_000, Action::SendStopSignal), (4_500, Action::Kill)] {
        world.pass(millis - 1);
        assert_eq!(world.machine.poll_action(world.now), None);
        world.pass(1);
        assert_eq!(world.machine.poll_timeout(), world.now);
        assert_eq!(world.machine.poll_action(world.now), Some(action));
    }
}

#[test]
fn a_disconnected_program_gets_the_stop_signal_after_a_second_or_halfway_to_its_deadline() {
    // The first deadline is the drain timeout, and the second is the end of the lease.
    for (age, to_signal, to_kill) in [(0, 1_000, 5_000), (9_200, 400, 400)] {
        let mut world = World::new();
        world.grant(0);
        world.settle();
        world.pass(age);
        world.machine.handle_disconnect(world.now);
        assert_eq!(world.machine.poll_action(world.now), Some(Action::CloseInput));
        for (millis, action) in [(to_signal, Action::SendStopSignal), (to_kill, Action::Kill)] {
            world.pass(millis - 1);
            // The end of the program's other stream changes nothing.
            world.machine.handle_disconnect(world.now);
            assert_eq!(world.machine.poll_action(world.now), None);
            world.pass(1);
            assert_eq!(world.machine.poll_timeout(), world.now);
            assert_eq!(world.machine.poll_action(world.now), Some(action));
        }
    }
}

#[test]
fn the_kill_for_an_expired_partition_does_not_wait_for_the_stop_signal() {
    let mut world = World::new();
    world.grant(0);
    world.settle();
    world.machine.handle_disconnect(world.now);
    assert_eq!(world.machine.poll_action(world.now), Some(Action::CloseInput));
    world.machine.handle_expiry(0);
    assert!(world.machine.poll_timeout() <= world.now);
    assert_eq!(world.machine.poll_action(world.now), Some(Action::Kill));
}

#[test]
fn a_program_gains_no_partition_once_it_has_missed_a_deadline() {
    for (millis, is_gained) in [(5_999, true), (6_000, false)] {
        let mut world = World::new();
        world.grant(0);
        world.settle();
        world.revoke(0);
        world.send();
        world.pass(millis);
        world.grant(1);
        assert_eq!(world.machine.poll_event(world.now).is_some(), is_gained, "{millis}");
    }
}

#[test]
fn a_partition_that_expires_while_it_waits_is_never_announced() {
    let mut world = World::new();
    world.grant(0);
    world.machine.handle_expiry(0);
    world.settle();
    assert!(world.working.is_empty() && world.leases.is_empty());
}

#[test]
fn drain_seconds_end_at_the_drain_timeout_the_lease_expiry_or_the_exit_whichever_is_first() {
    for (age, is_stopping, drain_seconds) in
        [(1_000, false, 6.0), (7_000, false, 3.0), (1_000, true, 5.0)]
    {
        let mut world = World::new();
        world.grant(0);
        world.grant(1);
        world.settle();
        if is_stopping {
            // The time to exit begins with the first revocation.
            world.machine.handle_stop(world.now);
            world.revoke(1);
            world.settle();
        }
        world.pass(age);
        world.revoke(0);
        world.send();
        assert_eq!(world.input, [Event::Lost { partition: 0, token: 7, id: 1, drain_seconds }]);
    }
}
