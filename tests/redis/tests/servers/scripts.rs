//! Checks that the registration and hand-off scripts give the same answers as the in-memory store.
//! `SEED=n` repeats the random choices of one run, but not its timing, which uses the real clock.

mod both;

use std::time::Duration;
use std::{env, thread};

use n_and_i::{HandOff, News, ServerTime, WorkerId};
use n_and_i_test_support::RedisServer;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

use self::both::{Both, INTERVAL};
use super::group;

/// Compares the answers while random workers join, leave and crash, for at least `intervals`
/// intervals.
fn same_answers(server: &RedisServer, seed: u64, partitions: Option<i32>, intervals: u32) {
    let random = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut both = Both::new(server, group("random", INTERVAL, partitions));
    let others = [(INTERVAL * 2, partitions), (INTERVAL, Some(7)), (INTERVAL, None)]
        .map(|(interval, partitions)| group("random", interval, partitions));
    let mut present: Vec<WorkerId> = Vec::new();
    let size = random.random_range(3..63);
    let (mut waiting, mut taken) = (Vec::new(), 0);
    let mut passed = 0;
    // Continue until enough hand-offs were compared. On a busy machine, `Both` sometimes resets the
    // group, which loses the places that were left.
    while passed < intervals || taken <= 5 {
        passed += 1;
        assert!(passed < 20 * intervals, "SEED={seed}: {taken} places were taken");
        for _ in 0..random.random_range(0..4) {
            present.push(both.newcomer());
        }
        if present.len() > size || random.random_bool(0.03) {
            // Some workers crash.
            present.truncate(random.random_range(0..size));
        }
        // The workers register in another order in each interval.
        present.shuffle(random);
        for worker in present.clone() {
            // Some workers skip an interval.
            if random.random_bool(0.04) {
                continue;
            }
            let limit = random.random_bool(0.3).then(|| both.now() + random.random_range(0..2_000));
            both.register(worker, limit.map(ServerTime::from_micros));
            if random.random_bool(0.08) {
                both.register(worker, None);
            }
            if (random.random_bool(0.05) || random.random_range(0..2 * size) == 0)
                && let Some(reply) = both.register(worker, None)
                && let Some(announced) = both.hand_off(worker, HandOff::Announce)
            {
                // Some workers report a wrong time for their announcement.
                let wrong = u64::from(random.random_bool(0.1));
                let announced = ServerTime::from_micros(announced.at.as_micros() + wrong);
                both.leave(worker, &reply, announced);
                present.retain(|other| *other != worker);
            }
        }
        if random.random_bool(0.3) {
            waiting.push(both.newcomer());
        }
        waiting.retain(|&newcomer| {
            let reply = both.hand_off(newcomer, HandOff::StandBy);
            let Some(News::Place { worker, .. }) = reply.map(|reply| reply.news) else {
                return true;
            };
            taken += 1;
            // The successor joins, or else polls again as if the reply was lost, and gets the same
            // place.
            let goes_on = random.random_bool(0.7);
            present.extend(goes_on.then_some(worker));
            !goes_on
        });
        if random.random_bool(0.1) {
            let newcomer = both.newcomer();
            both.register_in(&others[random.random_range(0..3)], newcomer, None);
        }
        match random.random_range(0..50) {
            0 | 1 => both.lose_everything(),
            2..6 if partitions.is_none() => both.lose_counter(),
            _ => {}
        }
        if random.random_bool(0.85) {
            both.next_interval();
        }
        if random.random_bool(0.04) {
            thread::sleep(INTERVAL * random.random_range(0..5));
        }
    }
    println!(
        "SEED={seed}: {} registrations, {} blurred, {taken} places",
        both.registered, both.blurred
    );
    assert!(both.registered > 10 * both.blurred, "SEED={seed}: hardly anything was compared");
}

#[test]
fn registrations_and_hand_offs_come_to_the_same() {
    let chosen = env::var("SEED").ok().map(|seed| seed.parse().expect("SEED is a number"));
    let seeds = chosen.map_or(1..=4, |seed: u64| seed..=seed);
    let server = RedisServer::start();
    for seed in seeds {
        for partitions in [Some(12), None] {
            println!("SEED={seed}, partitions {partitions:?}");
            server.command::<String>(&["FLUSHALL"]);
            let intervals = 60;
            same_answers(&server, seed, partitions, intervals);
        }
    }
}

/// A worker whose place (its index) is above the closing count may return. That place must be free
/// for others, even if the script has so much to clean up that the worker's fields still exist.
#[test]
fn a_place_above_the_closing_count_is_free() {
    let server = RedisServer::start();
    let group = group("above", Duration::from_secs(1), Some(12));
    let replies = Both::compare(&server, &group, |both| {
        let workers: Vec<_> = (0..40).map(|_| both.newcomer()).collect();
        let mut replies = Vec::new();
        both.next_interval();
        let now = both.now();
        let first = both.interval_at(now);
        for round in 0..4 {
            let asked = match round {
                0 => workers.clone(),
                1 => workers[..3].to_vec(),
                2 => vec![workers[0], workers[2]],
                _ => vec![both.newcomer(), both.newcomer(), workers[2]],
            };
            replies = asked
                .into_iter()
                .map(|worker| both.register(worker, None))
                .map(|reply| reply.filter(|reply| reply.interval == first + round))
                .collect::<Option<Vec<_>>>()?;
            both.next_interval();
        }
        Some(replies)
    });
    let indices: Vec<_> = replies.iter().map(|reply| (reply.index, reply.replicas)).collect();
    assert_eq!(indices, [(1, Some(2)), (2, Some(2)), (3, Some(2))]);
}

/// A standby whose reply was lost polls again. It must get the same place, however many other
/// standbys there are.
#[test]
fn a_worker_that_asks_again_has_the_same_place() {
    let server = RedisServer::start();
    for partitions in [Some(12), None] {
        let group = group("again", Duration::from_secs(2), partitions);
        let (first, again) = Both::compare(&server, &group, |both| {
            let members: Vec<_> = (0..6).map(|_| both.newcomer()).collect();
            let mut replies = Vec::new();
            for _ in 0..2 {
                both.next_interval();
                replies = members
                    .iter()
                    .map(|&member| both.register(member, None))
                    .collect::<Option<Vec<_>>>()?;
            }
            let waiting: Vec<_> = (0..5).map(|_| both.newcomer()).collect();
            for &newcomer in &waiting {
                both.hand_off(newcomer, HandOff::StandBy)?;
            }
            let announced = both.hand_off(members[0], HandOff::Announce)?;
            both.leave(members[0], &replies[0], announced.at);
            let mut ask = |newcomer| match both.hand_off(newcomer, HandOff::StandBy)?.news {
                News::Place { place, .. } => Some(place),
                _ => None,
            };
            // Usually the first standby gets the place, but on a busy machine it may be another
            // one.
            let successor = waiting.iter().find_map(|&newcomer| Some((newcomer, ask(newcomer)?)));
            let again = successor.and_then(|(newcomer, _)| ask(newcomer));
            let now = both.now();
            // A place expires with its interval, so the attempt counts only if that is still open.
            (both.interval_at(now) == replies[0].interval).then_some((successor, again))
        });
        let (_, place) = first.expect("one of them takes the place");
        assert_eq!(again, Some(place));
    }
}

#[test]
fn a_server_that_takes_another_identity_is_noticed() {
    let server = RedisServer::start();
    for partitions in [Some(12), None] {
        let mut both = Both::new(&server, group("identity", INTERVAL, partitions));
        let workers: Vec<_> = (0..5).map(|_| both.newcomer()).collect();
        for round in 0..40 {
            for &worker in &workers {
                both.register(worker, None);
            }
            if round % 4 == 3 {
                server.command::<String>(&["REPLICAOF", "127.0.0.1", "1"]);
                server.command::<String>(&["REPLICAOF", "NO", "ONE"]);
                both.server += 1;
            }
            both.next_interval();
        }
        both.lose_everything();
    }
}

/// A standby's poll costs the server the same, however many standbys there are. At most one standby
/// per member may wait.
#[test]
fn a_crowd_that_stands_by_costs_no_more_for_each() {
    const MEMBERS: usize = 100;
    let server = RedisServer::start();
    let costs = Both::compare(&server, &group("crowd", Duration::from_secs(2), None), |both| {
        let members: Vec<_> = (0..MEMBERS).map(|_| both.newcomer()).collect();
        both.next_interval();
        for _ in 0..2 {
            for &member in &members {
                both.register(member, None);
            }
            both.next_interval();
        }
        both.register(members[0], None);
        let (mut may_wait, mut costs) = (Vec::new(), Vec::new());
        for position in 0..=MEMBERS {
            let newcomer = both.newcomer();
            let before = [1, MEMBERS - 1].contains(&position).then(|| both.data_commands());
            let reply = both.hand_off(newcomer, HandOff::StandBy);
            costs.extend(before.map(|before| both.data_commands() - before));
            let is_told_to = |news| matches!(news, News::NoPlace { counts: Some(_), .. });
            may_wait.push(reply.is_some_and(|reply| is_told_to(reply.news)));
        }
        // After a stall, the first standbys have timed out.
        (may_wait.iter().position(|may| !may) == Some(MEMBERS)).then_some(costs)
    });
    assert!(costs[1] > 0, "{costs:?}");
    assert_eq!(costs[0], costs[1], "the second standby and the last");
}
