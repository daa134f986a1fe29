//! Tests of `inspect` on real servers. Findings that depend on time are tested on constructed
//! snapshots, in `src/inspect/tests`.

mod addresses;
mod damage;
mod escaping;
mod foreign;
mod group;
mod leases;
mod list;
mod long_waits;
mod moves;
mod other_servers;
mod pasting;
mod placement;
mod postgres;
pub(crate) mod scripted;
mod server;
mod service;
mod similar;
mod split_brain;
mod trial;

use std::time::Duration;

use n_and_i::{Config, Peers};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, eventually};
use n_and_i_tokio::discover;
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::child::{Program, json};

/// Each protocol and the options that select it.
const WAYS: [(Option<i32>, &[&str]); 2] = [(None, &[]), (Some(12), &["--partitions", "12"])];

/// Inspects the group x. Returns the exit code and the output.
fn look(url: &str, more: &[&str]) -> (Option<i32>, String) {
    let store = if url.starts_with("postgres:") { "--postgres" } else { "--redis" };
    let arguments = [&["inspect", "--name", "x", store, url][..], more].concat();
    let mut program = Program::start(&arguments);
    let code = program.end().code();
    assert_eq!(program.stderr(), [""; 0]);
    (code, program.stdout().join("\n"))
}

/// Inspects the group x. Asserts that the exit code matches the findings and that each has a
/// remedy.
fn report(url: &str, more: &[&str]) -> Value {
    let (code, line) = look(url, &[more, &["--json"]].concat());
    let report = json(&line);
    let findings = report["findings"].as_array().unwrap();
    let expected = match (findings.is_empty(), report["state"] == "absent") {
        (false, _) => 1,
        (true, true) => 3,
        (true, false) => 0,
    };
    assert_eq!(code, Some(expected), "{report}");
    assert!(findings.iter().all(|finding| finding["remedy"] != ""), "{report}");
    report
}

/// Inspects the group x until it is settled. A worker that a stall makes late is a finding of its
/// own, so a single look cannot tell which findings a healthy group has.
pub(crate) fn settled_report(url: &str, more: &[&str]) -> Value {
    eventually("the group is settled", || {
        Some(report(url, more)).filter(|report| report["state"] == "settled")
    })
}

/// Asserts that the findings match exactly these substrings.
fn assert_problems(report: &Value, expected: &[&str]) {
    let problems: Vec<_> = report["findings"].as_array().unwrap().iter().collect();
    assert_eq!(problems.len(), expected.len(), "{expected:?}: {report}");
    for (problem, words) in problems.iter().zip(expected) {
        assert!(problem["problem"].as_str().unwrap().contains(words), "{words:?}: {problem}");
    }
}

/// Inspects the group x until the findings match exactly these substrings.
fn comes_to_find(url: &str, expected: &[&str]) -> Value {
    eventually(&format!("inspect finds {expected:?}"), || {
        let seen = report(url, &[]);
        let findings = seen["findings"].as_array().unwrap();
        let mut pairs = findings.iter().zip(expected);
        let fits = pairs.all(|(finding, words)| finding.to_string().contains(words));
        (fits && findings.len() == expected.len()).then_some(seen)
    })
}

/// Waits until the server is empty.
fn assert_nothing_stays(server: &RedisServer) {
    eventually("all that was written is gone", || {
        (server.command::<u64>(&["DBSIZE"]) == 0).then_some(())
    });
}

/// A worker of the group x, until this is dropped.
fn worker(url: &str, partitions: Option<i32>) -> Runtime {
    async fn look_on<S>(mut peers: Peers<S>) {
        while peers.next().await.is_some() {}
    }
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let config = Config::new("x", Duration::from_millis(500)).unwrap();
    let registry = RedisRegistry::from_client(redis::Client::open(url).unwrap());
    let entered = runtime.enter();
    match partitions {
        None => runtime.spawn(look_on(discover(registry, config).unwrap())),
        Some(count) => {
            let config = config.with_partitions(count).unwrap();
            runtime.spawn(look_on(discover(registry, config).unwrap()))
        }
    };
    drop(entered);
    runtime
}

/// Waits until the group x is seen to have settled with so many workers.
fn settles(server: &RedisServer, workers: u64) -> Value {
    eventually("the group is seen to have settled", || {
        let report = report(&server.url(), &[]);
        let last = &report["closed"].as_array()?.last()?["count"];
        (report["state"] == "settled" && *last == workers).then_some(report)
    })
}
