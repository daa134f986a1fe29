//! Loads, weights and failing work: real programs under `exec`, observed by `inspect`.

mod deployment;
mod harm;
mod limits;
mod rollout;
mod stalls;
mod unsaved;

use n_and_i_test_support::{RedisServer, eventually};
use serde_json::Value;

use super::{look, report};
use crate::child::Program;
use crate::database::Database;

const IDLE: &str = "exec sleep 600";
const CRASH: &str = "exit 7";

fn store(url: &str) -> &'static str {
    if url.starts_with("postgres:") { "--postgres" } else { "--redis" }
}

fn exec(url: &str, options: &str, script: &str) -> Program {
    exec_at("1s", url, options, script)
}

fn exec_at(interval: &str, url: &str, options: &str, script: &str) -> Program {
    let group = ["exec", "--name=x", "--interval", interval, store(url), url];
    let options: Vec<_> = options.split_whitespace().collect();
    Program::start(&[&group[..], &options, &["--", "bash", "-c", script]].concat())
}

/// Runs a test on both stores at once.
fn on_both_stores(test: impl Fn(&str) + Sync) {
    std::thread::scope(|scope| {
        scope.spawn(|| test(&RedisServer::start().url()));
        test(&Database::new().url());
    });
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

fn owned(report: &Value) -> Vec<usize> {
    list(&report["workers"]).iter().map(|worker| list(&worker["partitions"]).len()).collect()
}

/// Returns a worker's row in the table.
fn row_of<'a>(text: &'a str, name: &str) -> &'a str {
    let mut table = text.lines().skip_while(|line| !line.starts_with("STATE "));
    table.find(|line| line.split(' ').any(|word| word == name)).expect(text)
}

fn is_healthy(report: &Value, workers: usize) -> bool {
    report["state"] == "settled"
        && list(&report["findings"]).is_empty()
        && list(&report["workers"]).len() == workers
}

#[test]
fn each_worker_is_within_12_percent_of_its_weighted_share() {
    on_both_stores(|url| {
        let _workers = [2, 2, 1, 1]
            .map(|weight| exec(url, &format!("--partitions=120 --weight={weight}"), IDLE));
        let is_fair = |worker: &Value| {
            let fair = 20 * worker["weight"].as_u64().unwrap_or(0);
            100 * fair.abs_diff(list(&worker["partitions"]).len() as u64) < 12 * fair
        };
        wait_until(url, "uneven counts are settled", |report| {
            is_healthy(report, 4) && list(&report["workers"]).iter().all(is_fair)
        });

        let _by_count = exec(url, "--partitions=120", IDLE);
        wait_until(url, "a mixed group shares by count", |report| {
            is_healthy(report, 5)
                && report["placement"]["by_count"].is_object()
                && list(&report["workers"])
                    .iter()
                    .all(|worker| list(&worker["partitions"]).len() == 24)
        });
        let (_, text) = look(url, &["--details"]);
        assert!(text.contains("placement  by count: ") && text.contains("weight 2"), "{text}");
    });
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
            && !list(&placement["moves"]).is_empty()
    });
    let (_, text) = look(url, &[]);
    for words in ["hottest    partition 0: load ", "TOO HOT", "moved      partition "] {
        assert!(text.contains(words), "{words}: {text}");
    }
    for log in workers.iter().map(|worker| worker.stderr().join("\n")) {
        assert_eq!(log.matches("partition is 9, must be from 0 to 3").count(), 1, "{log}");
    }
}

const REPORTS_TO_FILE: &str = r#"while :; do
    for p in 9 ${N_AND_I_PARTITIONS//,/ }; do echo "$p $((p ? 100 : 1000))" >> "$N_AND_I_LOAD_FILE"; done
    sleep 0.5; done"#;

#[test]
fn a_program_reports_load() {
    a_hot_partition_is_isolated(&Database::new().url(), "", REPORTS_TO_FILE);
}

#[test]
fn a_program_for_each_partition_reports_load() {
    a_hot_partition_is_isolated(&RedisServer::start().url(), "--each", REPORTS_TO_FILE);
}

#[test]
fn a_program_reports_load_as_json_lines() {
    let script = r#"while sleep 0.5; do
            for p in 9 0 1 2 3; do echo "{\"type\":\"load\",\"partition\":$p,\"amount\":$((p ? 100 : 1000))}"; done
        done &
        while read -r line; do [[ $line == *lost* ]] && echo "${line/lost/released}"; done"#;
    a_hot_partition_is_isolated(&RedisServer::start().url(), "--json-lines", script);
}

#[test]
fn a_crash_loop_is_a_finding_in_every_mode() {
    on_both_stores(|url| {
        let _workers = ["", "--each", "--json-lines"]
            .map(|mode| exec(url, &format!("--partitions=3 {mode}"), CRASH));
        let report = wait_until(url, "all three workers fail", |report| {
            list(&report["failing"]).len() == 3 && list(&report["findings"]).len() == 3
        });
        assert!(report["placement"].is_null(), "{report}");
        let (code, text) = look(url, &[]);
        assert_eq!(code, Some(1), "{text}");
        assert_eq!(text.matches("\nFAILING ").count(), 3, "{text}");
        assert!(
            text.contains("work keeps failing on ") && text.contains("exit status: 7"),
            "{text}"
        );
    });
}

#[test]
fn a_singleton_leaves_a_worker_whose_program_keeps_crashing() {
    on_both_stores(|url| {
        let _broken = exec(url, "--partitions=1", CRASH);
        wait_until(url, "the singleton fails", |report| report["failing"][0]["partition"] == 0);
        let healthy = exec(url, "--partitions=1", "echo runs; exec sleep 600");
        healthy.wait_for("runs");
        wait_until(url, "the move is explained", |report| {
            is_healthy(report, 2) && report["placement"]["moves"][0]["reason"] == "failure"
        });
    });
}

#[test]
fn a_drained_worker_is_healthy() {
    on_both_stores(|url| {
        let _workers = [(); 2].map(|()| exec(url, "--partitions=4 --load-balancing", IDLE));
        let report = wait_until(url, "the group settles", |report| is_healthy(report, 2));
        let name = report["workers"][0]["name"].as_str().unwrap();
        let mut drain = Program::start(&["drain", name, "--name=x", store(url), url]);
        assert!(drain.end().success(), "{:?}", drain.stderr());
        wait_until(url, "the worker is drained", |report| {
            is_healthy(report, 2) && report["workers"][0]["is_drained"] == true
        });
        let (_, text) = look(url, &[]);
        assert!(row_of(&text, name).starts_with("drained "), "{text}");
    });
}

#[test]
fn a_weight_of_zero_is_refused() {
    let server = RedisServer::start();
    let mut worker = exec(&server.url(), "--partitions=4 --weight=0", IDLE);
    assert_eq!(worker.end().code(), Some(2));
    assert!(worker.stderr().concat().contains("weight is 0"), "{:?}", worker.stderr());
}
