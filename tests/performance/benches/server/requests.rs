//! Measures the server's cost of routine requests: lease renewals and registrations.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use n_and_i::scripts::{Call, Echo, parse};
use n_and_i::{Config, Group, IdempotencyKey, Request, ServerTime, Stamp, WorkerId};
use n_and_i_performance::{Requests, load, run_in_batches_of};
use n_and_i_test_support::{RedisServer, eventually};
use redis::Cmd;

use super::used;

/// How many workers a group has, and how many such groups there are.
const GROUPS: [(u16, u16); 2] = [(10, 100), (10_000, 1)];
const INTERVAL: Duration = Duration::from_secs(20);
const ROUNDS: u128 = 4;

pub(crate) fn measure() {
    eprintln!(
        "Measuring requests takes about four minutes, as each round waits for a new interval."
    );
    for replicas in [0, 2] {
        let primary = RedisServer::start_with(&["--repl-diskless-sync-delay", "0"]);
        let _replicas: Vec<_> = (0..replicas).map(|_| start_replica(&primary)).collect();
        println!("\nWith {replicas} replicas:\n");
        measure_on(&primary);
    }
}

fn start_replica(primary: &RedisServer) -> RedisServer {
    let replica =
        RedisServer::start_with(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    eventually("the replica follows", || {
        let info: String = replica.command(&["INFO", "replication"]);
        info.contains("master_link_status:up").then_some(())
    });
    replica
}

fn measure_on(server: &RedisServer) {
    let mut connection = server.client().get_connection().expect("the server is there");
    let mut leases = Vec::new();
    for (size, count) in GROUPS {
        let groups = (0..count).map(|number| {
            // Each worker renews its lease once in each of the intervals below.
            let group = group("leases", size, number, 4 * INTERVAL);
            load(&group, &mut connection);
            Requests::of(&group, size.into(), &mut connection)
        });
        leases.push(groups.collect::<Vec<_>>());
    }
    // Keep the lowest cost of each kind of request, to filter out other load on the machine.
    let mut least: BTreeMap<(usize, String), [f64; 3]> = BTreeMap::new();
    // Each round is one interval, in which every worker registers once. The first two rounds let
    // the groups settle, and are not measured.
    for round in 0..2 + ROUNDS {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock that is set");
        let length = INTERVAL.as_secs_f64();
        thread::sleep(Duration::from_secs_f64(length - now.as_secs_f64() % length));
        let at_a_time = if round % 2 == 0 { 16 } else { 1 };
        let mut take = |way: String, commands: &[Cmd], answer: &str| {
            let before = used(server);
            let answers = run_in_batches_of(at_a_time, commands, &mut connection);
            let after = used(server);
            assert!(round < 2 || answers.iter().all(|found| found.starts_with(answer)), "{way}");
            let count = f64::from(u32::try_from(commands.len()).expect("some thousands"));
            let each: [f64; 3] = std::array::from_fn(|at| (after[at] - before[at]) / count);
            if round >= 2 {
                let least = least.entry((at_a_time, way)).or_insert(each);
                *least = if each[0] < least[0] { each } else { *least };
            }
            answers
        };
        take("INCR".into(), &vec![redis::cmd("INCR").arg("count").clone(); 1_000], "");
        for ((size, count), leases) in GROUPS.into_iter().zip(&mut leases) {
            // With pairs, a registration only increments a counter, whatever the group's size.
            if size <= 10 {
                let groups: Vec<_> =
                    (0..count).map(|number| group("pairs", size, number, INTERVAL)).collect();
                let workers = groups.iter().cycle().zip(0..size * count);
                let commands: Vec<_> =
                    workers.map(|(group, worker)| register(group, worker, round)).collect();
                let name = format!("registration, pairs, groups of {size}");
                let answers = take(name, &commands, "ok ");
                for (group, answer) in groups.iter().cycle().zip(&answers) {
                    let replicas = parse(group, answer).expect("a registration").reply.replicas;
                    assert!(round < 2 || replicas == Some(size.into()), "{answer}");
                }
            }
            let commands: Vec<_> = leases
                .iter_mut()
                .flat_map(|group| (0..group.workers()).map(|worker| group.renew(worker)))
                .collect();
            take(format!("renewal, partitions, groups of {size}"), &commands, "same ");
        }
    }
    println!(
        "| | requests at a time | processor µs | per second and core | bytes in | bytes out |"
    );
    println!("|---|---|---|---|---|---|");
    for ((at_a_time, way), [seconds, received, sent]) in &least {
        let (micros, per_second) = (seconds * 1e6, 1.0 / seconds);
        println!(
            "| {way} | {at_a_time} | {micros:.1} | {per_second:.0} | {received:.0} | {sent:.0} |"
        );
    }
    let [seconds, ..] = least[&(1, "registration, pairs, groups of 10".to_owned())];
    let requests_per_second = 1_000.0 / 5.0;
    let percent = 100.0 * seconds * requests_per_second;
    println!("At an interval of 5 s, 1,000 workers with pairs take {percent:.1} % of a core.");
}

fn group(sharing: &str, size: u16, number: u16, interval: Duration) -> Group {
    let config = Config::new(format!("{sharing}-{size}-{number}"), interval).expect("a good name");
    if sharing == "pairs" {
        return config.group().clone();
    }
    config.with_partitions(i32::from(2 * size)).expect("not too many").group().clone()
}

fn register(group: &Group, worker: u16, round: u128) -> Cmd {
    let stamp = Stamp::from_u128(round << 64 | u128::from(worker));
    // Real workers send a deadline too. This one is in the year 2096.
    let not_after = ServerTime::from_micros(4_000_000_000_000_000);
    let request = Request::new(group, stamp, Some(not_after))
        .with_worker(WorkerId::from_u128(u128::from(worker) + 1))
        .with_idempotency_key(IdempotencyKey::from_u128(u128::from(worker)));
    let Call { script, key, arguments, .. } = Call::register(&request);
    // The first round sends the script's text, which the server caches for `EVALSHA`.
    let (name, script) = if round == 0 { ("EVAL", script.text) } else { ("EVALSHA", script.sha1) };
    let echo = Echo::new().expect("random numbers");
    redis::cmd(name).arg(script).arg(1).arg(key).arg(arguments).arg(echo.as_str()).clone()
}
