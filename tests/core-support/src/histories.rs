//! Sequences of lease requests, random and scripted, for a store that compares each of its answers
//! with that of the reference table: the core's in-memory `Table`.

use std::collections::HashSet;

use n_and_i_core::partitions::{
    Answer, Era, Note, PartitionSet, Proposal, Request, Says, Table, ViewReply, ViewRequest,
};
use n_and_i_core::{ServerTime, WorkerId};

use crate::world::{Faults, INTERVAL, Size, Store, World, seeds, terms};

/// Runs small and large random groups under worker, network and server faults. `is_sure` decides
/// per seed whether the server detects data loss.
pub fn misbehave<S: Store>(runs: u64, intervals: u32, is_sure: impl Fn(u64) -> bool) {
    for seed in seeds(runs) {
        let messages = [4, 60][usize::try_from(seed % 2).unwrap()];
        let partitions = [5, 256][usize::try_from(seed / 2 % 2).unwrap()];
        let faults = Faults { messages, every: INTERVAL, is_sure: is_sure(seed) };
        let mut world: World<S> = World::new(seed, partitions, faults);
        world.steers = matches!(seed % 4, 0 | 3);
        world.bare_percent = if world.steers { 70 } else { 0 };
        (0..2).for_each(|_| world.start());
        world.run(INTERVAL * intervals);
        world.recover();
        world.run(INTERVAL * 14);
        world.assert_settled();
    }
}

/// Checks that a worker with other terms (here the partition count) is refused until the group has
/// been inactive for long enough, or all members have left.
pub fn change_terms<S: Store>() {
    let mut both = S::default();
    let terms = [12, 7].map(terms);
    let [first, second] = [1, 2].map(|id| WorkerId::from_u128(id << 64));
    let mut at = 1_800_000_000_000_000;
    let mut ask = |terms, request: &Request| {
        at += 1_000_000;
        both.answer(terms, request, ServerTime::from_micros(at), Some(1))
    };
    let mut member = Request::new(first, Says::Stays);
    let Answer::NewEra { era, .. } = ask(terms[0], &member) else { panic!("the first") };
    (member.number, member.era) = (2, Some(era));
    let Answer::Renewed(renewed) = ask(terms[0], &member) else { panic!("a member") };
    let mut stranger = Request::new(second, Says::Stays);
    for round in 0..3 {
        let Answer::Occupied { terms: theirs, is_older: false, seen } = ask(terms[1], &stranger)
        else {
            panic!("it is refused")
        };
        assert_eq!(theirs, terms[0]);
        stranger.silent = Some(seen);
        stranger.number += 1;
        // The member renews, so the fingerprint that the stranger reports next is outdated.
        (member.number, member.revision) = (3 + round, renewed.revision);
        let Answer::Renewed(renewed) = ask(terms[0], &member) else { panic!("a member") };
        assert_eq!(renewed.refused, Some((1, terms[1])));
    }
    let Answer::Occupied { seen, .. } = ask(terms[1], &stranger) else { panic!("it is refused") };
    stranger.silent = Some(seen);
    let Answer::NewEra { era, .. } = ask(terms[1], &stranger) else { panic!("it takes over") };
    (stranger.number, stranger.era, stranger.silent) = (9, Some(era), None);
    let Answer::Renewed(renewed) = ask(terms[1], &stranger) else { panic!("a member") };
    assert_eq!(renewed.has.map(|has| has.partitions), Some(PartitionSet::all(7)));
    // Once the only member has left, a worker with other terms takes over at once.
    (stranger.number, stranger.revision) = (10, renewed.revision);
    (stranger.says, stranger.returns) = (Says::Leaves, PartitionSet::all(7));
    let Answer::Renewed(_) = ask(terms[1], &stranger) else { panic!("it leaves") };
    member.number = 20;
    assert!(matches!(ask(terms[0], &member), Answer::NewEra { .. }));
}

/// Several workers with fragmented assignments crash at once, and one comes back.
pub fn lose_scattered<S: Store>() {
    const PARTITIONS: u16 = 3_600;
    const WORKERS: u16 = 12;
    let mut both = S::default();
    let terms = terms(PARTITIONS.into());
    let mut at = 1_800_000_000_000_000;
    let mut ask = |request: &mut Request, has: &mut PartitionSet| {
        at += 10_000;
        request.number += 1;
        let answer = both.answer(terms, request, ServerTime::from_micros(at), Some(1));
        request.returns = PartitionSet::new();
        let Answer::Renewed(renewed) = answer else { return None };
        (request.says, request.had) = (Says::Stays, PartitionSet::new());
        request.revision = renewed.revision;
        if let Some(granted) = renewed.has {
            *has = granted.partitions;
        }
        request.returns = has.highest(renewed.give);
        Some(renewed.number)
    };
    let mut first = Request::new(WorkerId::from_u128(1 << 64), Says::Stays);
    ask(&mut first, &mut PartitionSet::new());
    let era = Some(Era::new(first.worker, ServerTime::from_micros(1_800_000_000_010_000)));
    let mut workers = Vec::new();
    for worker in 0..WORKERS {
        let id = WorkerId::from_u128(u128::from(worker + 1) << 64);
        let mut request = Request::new(id, Says::Claims);
        let mut has = (0..PARTITIONS).filter(|partition| partition % WORKERS == worker).collect();
        (request.era, request.had) = (era, PartitionSet::clone(&has));
        ask(&mut request, &mut has).expect("it claims");
        workers.push((request, has));
    }
    for dead in [1, 3, 2] {
        let late = workers.drain(..dead).next_back();
        // Advance the expiry watermark to just before the survivors' latest renewals. The registry
        // then evicts the crashed workers, and frees their partitions.
        let renewed = workers.iter_mut().map(|(request, has)| ask(request, has));
        let over = renewed.min().flatten().expect("an answer") - 1;
        for (request, _) in &mut workers {
            request.over = over;
        }
        let (request, has) = &mut workers[0];
        ask(request, has);
        if dead == 2 {
            // One worker was only disconnected, and asks for its previous partitions.
            let (mut request, mut has) = late.expect("the second");
            (request.revision, request.had) = (0, has.clone());
            ask(&mut request, &mut has);
            workers.push((request, has));
        }
        for _ in 0..3 {
            for (request, has) in &mut workers {
                ask(request, has);
            }
        }
        let mut shares: Vec<_> = workers.iter().map(|(_, has)| has.len()).collect();
        shares.sort_unstable();
        assert!(shares[shares.len() - 1] - shares[0] <= 1, "{shares:?}");
        assert_eq!(shares.iter().sum::<u32>(), PARTITIONS.into());
    }
}

/// A worker claims partitions, is disconnected, and returns without them. Then the registry rolls
/// back to the claim. It must detect the revision mismatch, or those partitions would stay unowned.
pub fn go_back_to_a_claim<S: Store>() {
    let mut both = S::default();
    let mut at = 1_800_000_000_000_000;
    let first_server = 1;
    let second_server = 2;
    let mut ask = |both: &mut S, request: &mut Request, server| {
        at += 10_000;
        request.number += 1;
        let answer = both.answer(terms(4), request, ServerTime::from_micros(at), Some(server));
        match &answer {
            Answer::Renewed(renewed) => {
                (request.says, request.revision) = (Says::Stays, renewed.revision);
            }
            Answer::NewEra { era, .. } => request.era = Some(*era),
            _ => panic!("{answer:?}"),
        }
        answer
    };
    let [mut first, mut second] =
        [1, 2].map(|id| Request::new(WorkerId::from_u128(id << 64), Says::Claims));
    ask(&mut both, &mut first, first_server);
    second.era = first.era;
    first.had = "0-1".parse().unwrap();
    second.had = "2-3".parse().unwrap();
    ask(&mut both, &mut first, first_server);
    let Answer::Renewed(claimed) = ask(&mut both, &mut second, first_server) else {
        panic!("it claims")
    };
    let state = both.state();

    first.over = claimed.number;
    ask(&mut both, &mut first, first_server);
    second.revision = 0;
    let Answer::Renewed(back) = ask(&mut both, &mut second, first_server) else {
        panic!("it is back")
    };
    assert!(back.has.unwrap().partitions.is_empty());
    both.go_back(&state);
    assert!(matches!(ask(&mut both, &mut second, second_server), Answer::NewEra { .. }));
}

/// Sets up two members, of which the first owns all twelve partitions. Returns that member's latest
/// request.
pub fn owner_above_target(store: &mut impl Store, at: ServerTime) -> Request {
    let mut requests = [1, 2].map(|id| Request::new(WorkerId::from_u128(id << 64), Says::Stays));
    for worker in [0, 0, 1, 1, 0] {
        let request = &mut requests[worker];
        request.number += 1;
        match store.answer(terms(12), request, at, Some(1)) {
            Answer::NewEra { era, .. } => (request.era, request.over) = (Some(era), 1),
            Answer::Renewed(renewed) => request.revision = renewed.revision,
            other => panic!("{other:?}"),
        }
    }
    requests[0].clone()
}

/// Checks that each note, plan and command gets a new stamp, even while the clock stands still and
/// after a rollback. A repeated stamp would hide the write from the workers. `send` answers a view
/// request at a given time.
pub fn write_stamps<S: Store>(send: impl Fn(&mut S, &ViewRequest, ServerTime) -> ViewReply) {
    const START: u64 = 1_800_000_000_000_000;
    let mut store = S::default();
    let worker = owner_above_target(&mut store, ServerTime::from_micros(START)).worker;
    let snapshot = store.state();
    let mut versions = HashSet::new();
    let mut plan_stamps = HashSet::new();
    let mut command_stamps = HashSet::new();
    for at in [START + 1_000, START + 2_000].map(ServerTime::from_micros) {
        let read = |store: &mut S| match send(store, &ViewRequest::Read, at) {
            ViewReply::View(view) => view,
            other => panic!("{other:?}"),
        };
        for note_number in [100, 101] {
            let before = read(&mut store);
            let note = Note::new(note_number, "").unwrap();
            let plan = Proposal::new(before.plan.stamp, String::new(), None, Vec::new()).unwrap();
            let expected = before.command_stamp;
            for write in [
                ViewRequest::Publish { worker, note },
                ViewRequest::Propose(plan),
                ViewRequest::Command { era: before.era, expected, worker, drain: true },
            ] {
                send(&mut store, &write, at);
            }
            let after = read(&mut store);
            assert!(versions.insert(after.version), "the version repeats at {at}");
            assert!(plan_stamps.insert(after.plan.stamp), "the plan's stamp repeats at {at}");
            assert!(command_stamps.insert(after.command_stamp), "the command's repeats at {at}");
        }
        store.go_back(&snapshot);
    }
}

/// Simulates a rolling update and its rollback. Assigns versions to workers in the order of their
/// first requests: three run the released version, the next three the current one, and so on.
#[derive(Default)]
pub struct Rollout(Vec<WorkerId>);

impl Rollout {
    /// Returns whether a released version serves this worker.
    pub fn is_released(&mut self, worker: WorkerId) -> bool {
        if !self.0.contains(&worker) {
            self.0.push(worker);
        }
        self.0.chunks(3).step_by(2).any(|wave| wave.contains(&worker))
    }
}

/// Checks that an upgrade and its rollback (see [`Rollout`]) lose as much work, and move as many
/// partitions, as two rolling updates within one version.
pub fn upgrade_and_roll_back<S: Store>() {
    fn cost<S: Store>() -> (std::time::Duration, u32) {
        let mut world: World<S> = World::settled(Size { workers: 3, partitions: 12 });
        for worker in 1..=6 {
            world.start();
            world.run(INTERVAL / 2);
            world.leave(worker);
            world.run(INTERVAL * 5);
            world.assert_settled();
        }
        (world.lost(), world.moved)
    }
    assert_eq!(cost::<S>(), (cost::<Option<Table>>().0, 24));
}

/// A current worker drains and resumes beside released ones, and is rolled back while it is
/// drained.
pub fn drain_during_a_rollout<S: Store>() {
    let mut world: World<S> = World::settled(Size { workers: 6, partitions: 60 });
    let mut step = |change: fn(&mut World<S>), owned: &[u32]| {
        change(&mut world);
        world.run(INTERVAL * 5);
        assert_eq!(world.owned(), owned);
    };
    step(|world| world.drain(4), &[12, 12, 12, 0, 12, 12]);
    step(|world| world.crash(1), &[15, 15, 0, 15, 15]);
    // This worker runs the released version.
    step(World::start, &[12, 12, 0, 12, 12, 12]);
    step(|world| world.resume(4), &[10; 6]);
    step(|world| (4..=6).for_each(|worker| world.drain(worker)), &[20, 20, 0, 0, 0, 20]);
    step(|world| world.leave(4), &[20, 20, 0, 0, 20]);
    step(|world| (5..=6).for_each(|worker| world.crash(worker)), &[20; 3]);
    step(World::start, &[15; 4]);
}

/// The last member drains just after another one has shut down. It must learn that no one is left,
/// so that it can resume.
pub fn drain_beside_a_vacancy<S: Store>() {
    let (mut store, at) = (S::default(), ServerTime::from_micros(1_800_000_000_000_000));
    let mut last = owner_above_target(&mut store, at);
    (last.says, last.number) = (Says::Leaves, 20);
    let mut other = last.clone();
    (other.worker, other.revision) = (WorkerId::from_u128(2 << 64), 0);
    last.is_drained = true;
    for (request, members) in [(other, 2), (last, 0)] {
        let answer = store.answer(terms(12), &request, at, Some(1));
        assert!(matches!(&answer, Answer::Renewed(it) if it.members == members), "{answer:?}");
    }
}
