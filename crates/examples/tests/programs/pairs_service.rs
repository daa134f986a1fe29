//! The whole service with pairs, on a real Redis.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;

use n_and_i_test_support::{Ledger, Port, Process, RedisServer, eventually, example};
use rustix::process::Signal;

use crate::http::{self, Reply};

const TASKS: i64 = 6;

struct Pod {
    process: Process,
    http: Port,
    metrics: Port,
}

fn address(port: &Port) -> String {
    format!("127.0.0.1:{}", port.number())
}

fn get(port: &Port, path: &str) -> Option<Reply> {
    http::call(&address(port), "GET", path, "").ok()
}

impl Pod {
    fn start(server: &RedisServer) -> Self {
        let http = Port::claim();
        let metrics = Port::claim();
        let mut command = Command::new(example("pairs-service"));
        command.env("REDIS_URL", server.url()).env("NO_COLOR", "1");
        command.env("HTTP_ADDRESS", address(&http)).env("METRICS_ADDRESS", address(&metrics));
        Self { process: Process::start(&mut command), http, metrics }
    }

    fn status(&self, path: &str) -> Option<u16> {
        get(&self.http, path).map(|reply| reply.status)
    }

    /// Returns `i`, `n` and the token, if the handler reports a pair.
    fn pair(&self) -> Option<[i64; 3]> {
        let reply = get(&self.http, "/pair").filter(|reply| reply.status == 200)?;
        let fields = reply.body.split_whitespace().map(|field| field.split_once('=').unwrap());
        let values: Vec<i64> = fields.map(|(_, value)| value.parse().unwrap()).collect();
        Some(values.try_into().unwrap())
    }
}

/// Waits for a condition, and meanwhile enters each pod's answers into the ledger. The pods are
/// asked in turns, so two owners of a task would show as a token that does not rise.
fn watch_until(what: &str, pods: &[Pod], ledger: &Ledger<i64>, condition: impl Fn() -> bool) {
    eventually(what, || {
        for (worker, pod) in pods.iter().enumerate() {
            let Some([i, n, token]) = pod.pair() else { continue };
            for task in (0..TASKS).filter(|task| task % n == i) {
                drop(ledger.begin(worker, task, token));
            }
        }
        ledger.check();
        condition().then_some(())
    });
}

fn each_has_a_half(pods: &[Pod]) -> bool {
    pods.iter().all(|pod| matches!(pod.pair(), Some([_, 2, _])))
}

#[test]
#[ignore = "long run in real time"]
fn a_rollout_replaces_both_pods_and_no_task_gets_two_owners() {
    let server = RedisServer::start();
    let ledger = Ledger::default();
    let mut pods = vec![Pod::start(&server), Pod::start(&server)];
    watch_until("the old pods work", &pods, &ledger, || each_has_a_half(&pods));

    for old in 0..2 {
        pods.push(Pod::start(&server));
        let new = pods.last().unwrap();
        watch_until("the new pod is ready", &pods, &ledger, || new.status("/ready") == Some(200));
        pods[old].process.signal(Signal::TERM);
        watch_until("the old pod still answers, but without a pair", &pods, &ledger, || {
            pods[old].process.says("discover stopped") && pods[old].status("/pair") == Some(503)
        });
        watch_until("the new pod works", &pods, &ledger, || each_has_a_half(&pods[old + 1..]));
    }

    for old in &mut pods[..2] {
        assert!(old.process.end().success() && !old.process.says("shutdown was cut short"));
    }
    for new in &pods[2..] {
        eventually("the new pod runs its jobs, and exports its metrics", || {
            let page = get(&new.metrics, "/metrics")?.body;
            let is_exported = page.contains("n_and_i_owned_ratio{group=\"feed-reader\"} 0.5\n")
                && page.contains("n_and_i_lease_remaining_seconds_bucket");
            (is_exported && new.process.says("WHERE abs(id % 2) = ")).then_some(())
        });
    }
}

#[test]
fn a_pod_is_not_ready_until_it_can_register() {
    let server = RedisServer::start();
    server.command::<()>(&["ACL", "SETUSER", "default", "resetkeys"]);
    let pod = Pod::start(&server);
    eventually("Redis refuses it", || pod.process.says("registration failed").then_some(()));
    assert_eq!([pod.status("/ready"), pod.status("/pair")], [Some(503); 2]);

    server.command::<()>(&["ACL", "SETUSER", "default", "allkeys"]);
    eventually("it is ready", || pod.status("/ready").filter(|&status| status == 200));
}

#[test]
#[ignore = "long run in real time"]
fn a_stalled_request_does_not_keep_the_process_alive_after_its_worker() {
    let server = RedisServer::start();
    let mut pod = Pod::start(&server);
    let mut client = eventually("it listens", || TcpStream::connect(address(&pod.http)).ok());
    client.write_all(b"GET /pair HTTP/1.1\r\n").unwrap();
    eventually("it is ready", || pod.status("/ready").filter(|&status| status == 200));

    pod.process.signal(Signal::TERM);
    assert!(pod.process.end().success());
}

/// Exit code 0 shows that the service has handled the signal. An unhandled one would kill it here,
/// but be ignored by a container's first process.
#[test]
fn a_signal_ends_the_service_while_it_waits_for_redis() {
    let mut server = RedisServer::start();
    server.kill();
    for signal in [Signal::TERM, Signal::INT] {
        let mut pod = Pod::start(&server);
        eventually("it waits", || pod.process.says("waiting for Redis").then_some(()));
        pod.process.signal(signal);
        assert_eq!(pod.process.end().code(), Some(0), "{signal:?}");
    }
}
