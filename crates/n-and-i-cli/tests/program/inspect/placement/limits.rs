//! Programs that crash with too many partitions, under `--max-partitions`.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;

use super::{IDLE, exec, is_healthy, list, look, on_both_stores, owned, store, wait_until};
use crate::child::Program;

fn problem(report: &Value) -> &str {
    report["findings"][0]["problem"].as_str().unwrap_or_default()
}

#[test]
fn the_survivors_keep_working_while_half_of_the_workers_are_away() {
    on_both_stores(|url| {
        let directory = TempDir::new().unwrap();
        let crashed = directory.path().join("crashed");
        let script = format!(
            "set -- ${{N_AND_I_PARTITIONS//,/ }}; [ $# -gt 9 ] && echo $# > {crashed:?} && exit 137; {IDLE}"
        );
        // One store shares by count, and the other by load.
        let balancing = if store(url) == "--redis" { "" } else { "--load-balancing" };
        let options = format!("--partitions=24 --max-partitions=9 {balancing}");
        let start = |_| exec(url, &options, &script);
        let mut workers: Vec<_> = (0..4).map(start).collect();
        wait_until(url, "the group settles", |report| is_healthy(report, 4));

        // Dropping a program kills it.
        workers.truncate(2);
        let expected = "6 partitions have no owner: the workers' limits leave room for 18 of 24";
        let report = wait_until(url, "the survivors are full", |report| {
            owned(report) == [9, 9] && problem(report) == expected
        });
        assert_eq!(report["ownerless"][0]["reason"], "no-room");
        assert_eq!(look(url, &[]).0, Some(1));
        workers[0].wait_for_error("no room for partitions");

        let name = report["workers"][0]["name"].as_str().unwrap();
        let mut drain = Program::start(&["drain", name, "--name=x", store(url), url]);
        assert_eq!(drain.end().code(), Some(1));
        assert!(drain.stderr().concat().contains("leave no room"), "{:?}", drain.stderr());

        workers.extend((0..2).map(start));
        wait_until(url, "the group recovers", |report| is_healthy(report, 4));
        assert_eq!(fs::read_to_string(crashed).ok(), None);
    });
}

#[test]
fn unequal_limits_by_count_are_a_finding_that_names_load_balancing() {
    let server = n_and_i_test_support::RedisServer::start();
    let url = server.url();
    let start = |options| {
        ["--max-partitions=2", ""]
            .map(|limit| exec(&url, &format!("--partitions=8 {limit} {options}"), IDLE))
    };
    let by_count = start("");
    let expected = "2 partitions have no owner: a worker's limit is below its share by count";
    let report = wait_until(&url, "the limit shows", |report| problem(report) == expected);
    assert!(list(&report["findings"])[0].to_string().contains("turn on load balancing"));

    drop(by_count);
    let _by_load = start("--load-balancing");
    wait_until(&url, "the advice has helped", |report| is_healthy(report, 2));
}

#[test]
fn a_limit_of_zero_is_refused() {
    let mut worker = exec("redis://127.0.0.1:1", "--partitions=8 --max-partitions=0", IDLE);
    assert_eq!(worker.end().code(), Some(2));
    assert!(worker.stderr().concat().contains("max partitions is 0, must be at least 1"));
}
