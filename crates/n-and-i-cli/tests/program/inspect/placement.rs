//! Loads, weights and failing work: real programs under `exec`, observed by `inspect`.

use n_and_i_test_support::{RedisServer, eventually};
use serde_json::Value;

use super::report;
use crate::child::Program;
use crate::database::Database;

const IDLE: &str = "exec sleep 600";
const CRASH: &str = "exit 7";

fn store(url: &str) -> &'static str {
    if url.starts_with("postgres:") { "--postgres" } else { "--redis" }
}

fn exec(url: &str, options: &str, script: &str) -> Program {
    let group = ["exec", "--name=x", "--interval=1s", store(url), url];
    let options: Vec<_> = options.split_whitespace().collect();
    Program::start(&[&group[..], &options, &["--", "bash", "-c", script]].concat())
}

fn wait_until(url: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    eventually(what, || {
        // Each report costs a process.
        std::thread::sleep(std::time::Duration::from_millis(400));
        let report = report(url, &[]);
        println!("{report}");
        holds(&report).then_some(report)
    })
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn is_healthy(report: &Value, workers: usize) -> bool {
    report["state"] == "settled"
        && list(&report["findings"]).is_empty()
        && list(&report["workers"]).len() == workers
}

fn weights_limits_and_addresses_reach_the_report(url: &str) {
    let options = ["--weight=3 --max-partitions=2 --address=a:80", "--weight=1 --address=b:80"];
    // A program prints its partitions if it has more than two.
    let script = format!("set -- ${{N_AND_I_PARTITIONS//,/ }}; [ $# -gt 2 ] && echo $*; {IDLE}");
    let [limited, other] = options.map(|own| exec(url, &format!("--partitions=8 {own}"), &script));
    wait_until(url, "the group settles within the limit", |report| {
        let is_limited = |worker: &Value| {
            worker["address"] == "a:80"
                && worker["weight"] == 3
                && list(&worker["partitions"]).len() == 2
        };
        is_healthy(report, 2) && list(&report["workers"]).iter().any(is_limited)
    });
    eventually("the other program has more", || other.stdout().pop());
    assert_eq!(limited.stdout(), [""; 0]);
}

#[test]
fn inspect_shows_weight_address_and_a_respected_max_partitions_on_redis() {
    weights_limits_and_addresses_reach_the_report(&RedisServer::start().url());
}

#[test]
fn inspect_shows_weight_address_and_a_respected_max_partitions_on_postgres() {
    weights_limits_and_addresses_reach_the_report(&Database::new().url());
}

/// Two workers run a script that reports partition 0 as hot, and first a partition that does not
/// exist.
fn a_hot_partition_is_isolated(url: &str, mode: &str, script: &str) {
    let workers =
        [(); 2].map(|()| exec(url, &format!("--partitions=4 --load-balancing {mode}"), script));
    wait_until(url, "the hot partition has its own worker", |report| {
        let placement = &report["placement"];
        let is_alone = |worker: &Value| {
            list(&worker["partitions"]) == [0] && worker["load"].as_f64() > Some(100.0)
        };
        is_healthy(report, 2)
            && list(&report["workers"]).iter().any(is_alone)
            && placement["hottest"][0]["is_too_hot"] == true
    });
    for log in workers.iter().map(|worker| worker.stderr().join("\n")) {
        assert_eq!(log.matches("partition is 9, must be from 0 to 3").count(), 1, "{log}");
    }
}

const REPORTS_TO_FILE: &str = r#"while :; do
    for p in 9 ${N_AND_I_PARTITIONS//,/ }; do echo "$p $((p ? 100 : 1000))" >> "$N_AND_I_LOAD_FILE"; done
    sleep 0.5; done"#;

#[test]
#[ignore = "long run in real time"]
fn a_program_reports_load() {
    a_hot_partition_is_isolated(&Database::new().url(), "", REPORTS_TO_FILE);
}

#[test]
#[ignore = "long run in real time"]
fn a_program_for_each_partition_reports_load() {
    a_hot_partition_is_isolated(&RedisServer::start().url(), "--each", REPORTS_TO_FILE);
}

#[test]
#[ignore = "long run in real time"]
fn a_program_reports_load_as_json_lines() {
    let script = r#"while sleep 0.5; do
            for p in 9 0 1 2 3; do echo "{\"type\":\"load\",\"partition\":$p,\"amount\":$((p ? 100 : 1000))}"; done
        done &
        while read -r line; do [[ $line == *lost* ]] && echo "${line/lost/released}"; done"#;
    a_hot_partition_is_isolated(&RedisServer::start().url(), "--json-lines", script);
}

#[test]
fn a_crash_loop_is_a_finding_in_every_mode() {
    let server = RedisServer::start();
    let url = server.url();
    let _workers = ["", "--each", "--json-lines"]
        .map(|mode| exec(&url, &format!("--partitions=3 {mode}"), CRASH));
    let report = wait_until(&url, "all three workers fail", |report| {
        let findings = report["findings"].to_string();
        findings.matches("work keeps failing on ").count() == 3
            && findings.contains("exit status: 7")
    });
    assert!(report["placement"].is_null(), "{report}");
}

#[test]
fn a_weight_or_limit_of_zero_is_refused() {
    let server = RedisServer::start();
    for (option, error) in [
        ("--weight=0", "weight is 0"),
        ("--max-partitions=0", "max partitions is 0, must be at least 1"),
    ] {
        let mut worker = exec(&server.url(), &format!("--partitions=4 {option}"), IDLE);
        assert_eq!(worker.end().code(), Some(2));
        assert!(worker.stderr().concat().contains(error), "{:?}", worker.stderr());
    }
}
