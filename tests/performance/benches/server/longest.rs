//! Measures the requests for which the lease script runs longest.

use std::time::Duration;

use n_and_i::partitions::Answer;
use n_and_i::{Config, Group};
use n_and_i_performance::{Requests, load, run_in_batches_of};
use n_and_i_test_support::RedisServer;
use redis::Connection;

/// How often each scenario runs. Each request counts with its shortest time, to filter out other
/// load on the machine.
const TIMES: usize = 5;

type Scene = fn(&Group, &mut Connection);

pub(crate) fn measure() {
    println!("| the longest run of the script (at most 5 ms) | ms |");
    println!("|---|---|");
    let scenes: [(&str, Scene); 8] = [
        ("the first worker takes 65,536 partitions", |group, connection| {
            Requests::of(group, 1, connection);
        }),
        ("10,000 workers start", |group, connection| {
            Requests::of(group, 10_000, connection);
        }),
        ("1,000 of 10,000 workers die at once", |group, connection| {
            let requests = Requests::of(group, 10_000, connection);
            lose(requests, 10, connection);
        }),
        ("the same, and no partition is beside another of its worker", |group, connection| {
            lose(scattered(group, 10_000, connection), 10, connection);
        }),
        ("the same with 1 of 100 workers", |group, connection| {
            lose(scattered(group, 100, connection), 100, connection);
        }),
        ("the same with 10 of 100 workers", |group, connection| {
            lose(scattered(group, 100, connection), 10, connection);
        }),
        ("100 workers claim such partitions in a new era", |group, connection| {
            redis::cmd("SLOWLOG").arg("RESET").exec(connection).expect("it is done");
            scattered(group, 100, connection);
        }),
        ("a new era begins in a group of 10,000 workers", |group, connection| {
            let mut requests = Requests::of(group, 10_000, connection);
            redis::cmd("SLOWLOG").arg("RESET").exec(connection).expect("it is done");
            let answer = requests.ask(0, connection, |request| request.revision += 1);
            assert!(matches!(answer, Answer::NewEra { .. }), "{answer:?}");
        }),
    ];
    for (name, scene) in scenes {
        let mut least: Vec<u64> = Vec::new();
        for _ in 0..TIMES {
            let options = ["--slowlog-log-slower-than", "0", "--slowlog-max-len", "1000000"];
            let server = RedisServer::start_with(&options);
            let mut connection = server.client().get_connection().expect("the server is there");
            let config = Config::new("longest", Duration::from_hours(1)).expect("a good name");
            let config = config.with_partitions(Config::MAX_PARTITIONS).expect("not too many");
            load(config.group(), &mut connection);
            scene(config.group(), &mut connection);
            let runs = runs(&mut connection);
            least.resize(runs.len(), u64::MAX);
            least = least.into_iter().zip(runs).map(|(before, now)| before.min(now)).collect();
        }
        let longest = Duration::from_micros(*least.iter().max().expect("some"));
        println!("| {name} | {:.1} |", longest.as_secs_f64() * 1e3);
    }
}

/// Returns a group with the most fragmented assignments: no worker owns two adjacent partitions.
/// Hundreds of membership changes fragment a real group in a similar way.
fn scattered(group: &Group, workers: usize, connection: &mut Connection) -> Requests {
    Requests::claiming(group, workers, connection, |worker| {
        (0..=u16::MAX).filter(|partition| usize::from(*partition) % workers == worker).collect()
    })
}

/// Crashes one in `every` workers, and lets the survivors evict them and take their partitions.
fn lose(mut requests: Requests, every: usize, connection: &mut Connection) {
    let all = requests.workers();
    let left = || (0..all).filter(|worker| worker % every != 5);
    let answer = requests.ask(0, connection, |_| {});
    let Answer::Renewed(latest) = answer else { panic!("{answer:?}") };
    let renewals: Vec<_> = left().map(|worker| requests.renew(worker)).collect();
    run_in_batches_of(100, &renewals, connection);
    redis::cmd("SLOWLOG").arg("RESET").exec(connection).expect("it is done");
    // The eviction sweep has checked all workers after fifty requests, so 200 are enough.
    let successors = || left().rev().take(200);
    let count = |requests: &Requests| -> u32 {
        successors().map(|successor| requests.has(successor).len()).sum()
    };
    let before = count(&requests);
    for _ in 0..2 {
        for worker in successors() {
            requests.ask(worker, connection, |request| request.over = latest.number);
        }
    }
    assert!(count(&requests) > before, "partitions of dead workers have an owner again");
}

/// How long each run of the script took, in microseconds.
fn runs(connection: &mut Connection) -> Vec<u64> {
    type Entry = (u64, u64, u64, Vec<String>, String, String);
    let log = redis::cmd("SLOWLOG").arg("GET").arg(-1).query::<Vec<Entry>>(connection);
    let log = log.expect("a log").into_iter();
    log.filter(|entry| entry.3[0] == "EVALSHA").map(|entry| entry.2).collect()
}
