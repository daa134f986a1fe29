//! The guide's program for smol with fred, in real processes on a real Redis.

use n_and_i_test_support::{Process, RedisServer, command_for, eventually};
use rustix::process::Signal;

include!("smol_and_fred/program.rs");

#[test]
fn the_page_has_the_tested_program() {
    let page = include_str!("../../../../docs/guides/runtimes.md");
    let program = include_str!("smol_and_fred/program.rs");
    assert!(page.contains(&format!("```rust,no_run\n{program}```\n")), "the programs differ");
}

#[test]
#[ignore = "long run in real time"]
fn two_processes_split_the_feeds_and_stop_gracefully() {
    let mut command = command_for(|| main().unwrap());
    let server = RedisServer::start();
    let workers = [(); 2].map(|()| Process::start(command.env("REDIS_URL", server.url())));
    eventually("each worker has one of the two pairs", || {
        let mut queries = workers.each_ref().map(latest_condition);
        queries.sort();
        (queries == ["abs(id % 2) = 0", "abs(id % 2) = 1"]).then_some(())
    });
    for mut worker in workers {
        worker.signal(Signal::TERM);
        assert!(worker.end().success(), "SIGTERM must stop the worker gracefully");
    }
}

/// Returns the condition of the worker's latest query, which is empty before the first query.
fn latest_condition(worker: &Process) -> String {
    let lines = worker.lines();
    let condition = lines.iter().rev().find_map(|line| line.split_once(" FROM feeds WHERE "));
    condition.unwrap_or_default().1.to_owned()
}
