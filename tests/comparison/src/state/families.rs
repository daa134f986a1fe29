//! The services that are compared.

use std::time::Duration;

use rand::RngExt;

use super::Service;
use super::database::Fault::{self, Fail, Hang};
use super::database::{Database, Scope};
use super::traffic::Call::{self, Read, Update};
use super::traffic::Keys::{Cold, Fresh, Warm};
use super::traffic::Traffic;
use crate::family::{Family, Random, pick};
use crate::virtual_time::{millis, seconds};

/// Callers with this deadline give up before they have waited for a whole storage timeout.
const SHORT_DEADLINE: Duration = seconds(8);

pub(crate) fn families() -> Vec<Family<Service>> {
    known_cases().into_iter().chain(grid()).chain(generated()).collect()
}

/// Cases in which a change once lost work. Each is a family, so that no mean can hide it.
fn known_cases() -> Vec<Family<Service>> {
    vec![
        Family::new("state/case/cold-reads-beside-updates", 1, |_| {
            let updates = Traffic::steady("updates", Update, Warm(0..150), 1_000, 0..40);
            let reads = Traffic::steady("cold reads", Read, Fresh(1_000), 60, 0..40);
            alone(database(Some(10), 50), vec![updates, reads])
        }),
        Family::new("state/case/loads-read-a-parent", 1, |_| {
            let database = Database { parents: Some(10), ..database(None, 5) };
            alone(database, vec![Traffic::burst(Read, 100)])
        }),
        Family::new("state/case/nested-loads-after-a-hang", 1, |_| {
            let fault = Some((Hang, Scope::Until(seconds(12))));
            let database = Database { parents: Some(1_000), fault, ..database(None, 20) };
            alone(database, vec![Traffic::steady("reads", Read, Fresh(1_000), 20, 0..100)])
        }),
        Family::new("state/case/200-slow-loads", 1, |_| {
            alone(database(None, 3_000), vec![Traffic::burst(Read, 200)])
        }),
        Family::new("state/case/25000-quick-reads", 1, |_| {
            alone(database(None, 2), vec![Traffic::burst(Read, 25_000)])
        }),
        Family::new("state/case/5000-updates", 1, |_| {
            alone(database(None, 200), vec![Traffic::burst(Update, 5_000)])
        }),
        Family::new("state/case/40-unreadable-keys", 3, |random| Service {
            workers: random.random_range(4..6),
            database: Database { fault: Some((Fail, Scope::KeysBelow(40))), ..database(None, 5) },
            traffic: vec![
                Traffic::steady("bad keys", Read, Cold(0..40), 20, 0..300),
                Traffic::steady("good keys", Read, Warm(100..340), 20, 0..300),
            ],
        }),
        Family::new("state/case/cold-start", 1, |_| cold_start(database(Some(10), 500), 5)),
        Family::new("state/case/readers-give-up", 1, |_| {
            callers_give_up(database(Some(10), 250), Read, 125)
        }),
        Family::new("state/case/readers-of-one-connection-give-up", 1, |_| {
            let reads = Traffic::steady("reads", Read, Fresh(0), 30, 0..60);
            alone(database(Some(1), 50), vec![reads.with_deadline(seconds(5))])
        }),
        Family::new("state/case/few-readers-give-up", 1, |_| {
            let impatient = Traffic::steady("impatient reads", Read, Fresh(0), 1, 0..3);
            let patient = Traffic::steady("patient reads", Read, Fresh(1_000), 110, 0..2);
            alone(database(Some(10), 500), vec![patient, impatient.with_deadline(seconds(5))])
        }),
        Family::new("state/case/writers-give-up", 1, |_| {
            let updates = Traffic::steady("updates", Update, Warm(0..6_000), 50, 0..120);
            alone(database(Some(1), 25), vec![updates.with_deadline(SHORT_DEADLINE)])
        }),
        Family::new("state/case/writers-of-new-keys-give-up", 1, |_| {
            callers_give_up(database(Some(10), 250), Update, 125)
        }),
        Family::new("state/case/one-worker-loses-its-database", 1, |_| Service {
            workers: 3,
            database: Database { fault: Some((Fail, Scope::FirstWorker)), ..database(None, 5) },
            traffic: vec![Traffic::steady("updates", Update, Warm(0..120), 30, 0..400)],
        }),
        Family::new("state/case/one-reader-loses-its-database", 1, |_| Service {
            workers: 3,
            database: Database { fault: Some((Fail, Scope::FirstWorker)), ..database(None, 5) },
            traffic: vec![
                Traffic::steady("cold reads", Read, Fresh(1_000), 50, 0..300),
                Traffic::steady("warm reads", Read, Warm(0..30), 25, 0..300),
            ],
        }),
        Family::new("state/case/uncancelled-stall", 1, |_| {
            let database = Database { stall: Some((seconds(5), seconds(45))), ..uncancelled(500) };
            alone(database, vec![Traffic::steady("reads", Read, Fresh(0), 16, 0..120)])
        }),
        Family::new("state/case/uncancelled-slow-burst", 1, |_| {
            let reads = Traffic::steady("reads", Read, Fresh(0), 4, 0..100);
            alone(uncancelled(1_200), vec![Traffic::burst(Read, 600), reads])
        }),
        Family::new("state/case/uncancelled-stalled-burst", 1, |_| {
            let database = Database { stall: Some((seconds(1), seconds(3))), ..uncancelled(500) };
            let reads = Traffic::steady("reads", Read, Fresh(0), 10, 0..60);
            alone(database, vec![Traffic::burst(Read, 1_000), reads])
        }),
        Family::new("state/case/uncancelled-failing-burst", 1, |_| {
            let fault = Some((Fail, Scope::Until(seconds(2))));
            let reads = Traffic::steady("reads", Read, Fresh(0), 25, 0..60);
            alone(Database { fault, ..uncancelled(200) }, vec![Traffic::burst(Read, 2_000), reads])
        }),
    ]
}

/// Every combination of a few conditions, so that a repair for one cannot harm its neighbour
/// unnoticed. Each cell is a family.
fn grid() -> Vec<Family<Service>> {
    let quick = database(Some(20), 10);
    let stalling = Database { stall: Some((seconds(2), seconds(8))), ..quick };
    // With a longer latency, the first keys would be idle and unloaded before the last are warm.
    let slow = database(Some(1), 25);
    let conditions = [
        // The name, the database, calls per second, and for how many seconds.
        ("no-fault", quick, 300, 10),
        ("stall", stalling, 300, 10),
        ("overload", slow, rate(slow, 150), 60),
    ];
    let mut cells = Vec::new();
    for (condition, database, per_second, length) in conditions {
        for deadline in [3, 5, 8, 60] {
            // Each call needs one query: a load for a read, and a save for an update.
            for (calls, call, keys) in
                [("reads", Read, Fresh(0)), ("updates", Update, Warm(0..5_000))]
            {
                let name = format!("state/grid/{condition}/{deadline}s/{calls}");
                cells.push(Family::new(&name, 1, move |_| {
                    let traffic =
                        Traffic::steady("calls", call, keys.clone(), per_second, 0..length);
                    alone(database, vec![traffic.with_deadline(seconds(deadline))])
                }));
            }
        }
    }
    cells
}

fn generated() -> Vec<Family<Service>> {
    vec![
        Family::new("state/burst/pool", 16, |random| burst(pooled(random), random)),
        Family::new("state/burst/unlimited", 16, |random| burst(unlimited(random), random)),
        Family::new("state/steady/pool", 8, |random| steady(pooled(random), random)),
        Family::new("state/steady/unlimited", 8, |random| steady(unlimited(random), random)),
        Family::new("state/hot-beside-cold", 8, hot_beside_cold),
        Family::new("state/nested-loads", 12, |random| {
            let parents = Some(random.random_range(1..200));
            burst(Database { parents, ..any_database(random) }, random)
        }),
        Family::new("state/nested-stream", 12, nested_stream),
        Family::new("state/nested-overload", 6, |random| {
            let mut service = overload(random);
            service.database.parents = Some(random.random_range(1..200));
            service
        }),
        Family::new("state/cold-start", 4, |random| {
            cold_start(small_pool(random), random.random_range(2..6))
        }),
        Family::new("state/overload", 6, overload),
        Family::new("state/overload-with-deadline", 8, |random| {
            let call = pick(random, &[Read, Update]);
            callers_give_up(small_pool(random), call, random.random_range(110..300))
        }),
        Family::new("state/burst-with-deadline", 8, |random| {
            let database = small_pool(random);
            let count = rate(database, 100) * random.random_range(1..13);
            let reads = Traffic::steady("reads", Read, Fresh(0), rate(database, 50), 0..30);
            let traffic = [Traffic::burst(Read, count), reads];
            alone(database, traffic.map(|calls| calls.with_deadline(SHORT_DEADLINE)).into())
        }),
        Family::new("state/some-calls-fail", 6, |random| some_calls(Fail, random)),
        Family::new("state/some-calls-hang", 6, |random| some_calls(Hang, random)),
        Family::new("state/some-keys-fail", 6, |random| some_keys(Fail, random)),
        Family::new("state/some-keys-hang", 8, |random| some_keys(Hang, random)),
        Family::new("state/after-an-outage", 8, after_an_outage),
    ]
}

fn alone(database: Database, traffic: Vec<Traffic>) -> Service {
    Service { workers: 1, database, traffic }
}

fn database(pool: Option<u32>, latency_millis: u64) -> Database {
    Database {
        pool,
        latency: millis(latency_millis),
        outlives_caller: false,
        stall: None,
        parents: None,
        fault: None,
    }
}

/// Returns a pool whose queries cannot be cancelled.
fn uncancelled(latency_millis: u64) -> Database {
    Database { outlives_caller: true, ..database(Some(10), latency_millis) }
}

fn unlimited(random: &mut Random) -> Database {
    database(None, pick(random, &[1, 5, 20, 100, 300, 1_000, 2_000, 4_000]))
}

fn pooled(random: &mut Random) -> Database {
    Database { pool: Some(pick(random, &[4, 10, 30, 100])), ..unlimited(random) }
}

/// Returns a database that few calls overload.
fn small_pool(random: &mut Random) -> Database {
    database(Some(random.random_range(2..11)), random.random_range(150..500))
}

fn any_database(random: &mut Random) -> Database {
    if random.random() { pooled(random) } else { unlimited(random) }
}

/// Returns a rate of queries per second: this percentage of the database's capacity. The capacity
/// is capped, because each call costs real CPU time.
fn rate(database: Database, percent: u32) -> u32 {
    let latency = u32::try_from(database.latency.as_millis()).expect("a query takes seconds");
    let capacity = database.pool.map_or(u32::MAX, |size| size * 1_000 / latency);
    (capacity.min(300) * percent).div_ceil(100)
}

fn burst(database: Database, random: &mut Random) -> Service {
    let count = rate(database, 100) * random.random_range(1..13);
    alone(database, vec![Traffic::burst(pick(random, &[Read, Update]), count)])
}

/// Sends less than the database can serve.
fn steady(database: Database, random: &mut Random) -> Service {
    let rate = rate(database, random.random_range(10..45));
    let updates = Traffic::steady("updates", Update, Warm(0..300), rate, 0..30);
    let reads = Traffic::steady("cold reads", Read, Fresh(1_000), rate, 0..30);
    alone(database, vec![updates, reads])
}

/// Sends a burst and a steady stream of loads that read a parent key, which may be one of their
/// own.
fn nested_stream(random: &mut Random) -> Service {
    let parents = Some(pick(random, &[10, 100_000]));
    let database = Database { parents, ..any_database(random) };
    let reads = Traffic::steady("reads", Read, Fresh(150_000), rate(database, 35), 0..20);
    alone(database, vec![Traffic::burst(Read, rate(database, 100)), reads])
}

/// Sends more updates than the database has capacity for, which works because they share saves.
fn hot_beside_cold(random: &mut Random) -> Service {
    let database = database(Some(random.random_range(4..11)), random.random_range(40..150));
    let hot = Warm(0..random.random_range(1..200));
    let updates = Traffic::steady("updates", Update, hot, rate(database, 300), 0..30);
    let read_rate = rate(database, random.random_range(10..60));
    let reads = Traffic::steady("cold reads", Read, Fresh(1_000), read_rate, 0..30);
    alone(database, vec![updates, reads])
}

/// Sends a multiple of the database's capacity, to as many keys as it can load in 50 seconds.
fn cold_start(database: Database, multiple: u32) -> Service {
    let capacity = rate(database, 100);
    let keys = || Cold(0..50 * capacity.cast_signed());
    let traffic = vec![
        Traffic::steady("early reads", Read, keys(), multiple * capacity, 0..70),
        Traffic::steady("late reads", Read, keys(), multiple * capacity, 70..100),
        Traffic::steady("updates", Update, keys(), rate(database, 25), 0..100),
    ];
    alone(database, traffic)
}

fn overload(random: &mut Random) -> Service {
    let database = small_pool(random);
    let call = pick(random, &[Read, Update]);
    let excess = rate(database, random.random_range(150..500));
    let during = Traffic::steady("calls during it", call, Fresh(0), excess, 0..40);
    let after = Traffic::steady("calls after it", call, Fresh(100_000), rate(database, 30), 40..80);
    alone(database, vec![during, after])
}

/// Sends this percentage of the database's capacity for two minutes, with a short deadline.
fn callers_give_up(database: Database, call: Call, percent: u32) -> Service {
    // Every call has a new key, so an update needs a load and a save.
    let per_second = match call {
        Read => rate(database, percent),
        Update => rate(database, percent / 2),
    };
    let traffic = [("first minute", 0..60, 0), ("second minute", 60..120, 100_000)];
    let traffic = traffic.map(|(name, during, first_key)| {
        let calls = Traffic::steady(name, call, Fresh(first_key), per_second, during);
        calls.with_deadline(SHORT_DEADLINE)
    });
    alone(database, traffic.into())
}

fn some_calls(fault: Fault, random: &mut Random) -> Service {
    let fault = Some((fault, Scope::Percent(random.random_range(1..20))));
    steady(Database { fault, ..any_database(random) }, random)
}

fn some_keys(fault: Fault, random: &mut Random) -> Service {
    let bad_keys = pick(random, &[1, 3, 20, 100]);
    let fault = Some((fault, Scope::KeysBelow(bad_keys)));
    let database = Database { fault, ..any_database(random) };
    let rate = rate(database, 10);
    let bad = Traffic::steady("bad keys", Update, Cold(0..bad_keys), rate, 0..60);
    let good = Traffic::steady("good keys", Update, Fresh(1_000), rate, 0..60);
    alone(database, vec![bad, good])
}

fn after_an_outage(random: &mut Random) -> Service {
    let end: u32 = random.random_range(5..50);
    let fault = Some((pick(random, &[Fail, Hang]), Scope::Until(seconds(end.into()))));
    let database = Database { fault, ..any_database(random) };
    let rate = rate(database, 20);
    let during = Traffic::steady("calls during it", Update, Warm(0..200), rate, 0..end);
    let after = Traffic::steady("calls after it", Update, Warm(0..200), rate, end..end + 30);
    alone(database, vec![during, after])
}
