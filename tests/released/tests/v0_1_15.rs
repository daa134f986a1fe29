//! The programs that were new in `33865cb8` work with the current code.

mod loop_test;

use std::process::Command;

use n_and_i_test_support::{Process, RedisServer, eventually};

use crate::v0_1_2::programs::wait_for_pairs;
use crate::v0_1_2::shut_down;

fn program(name: &str, server: &RedisServer) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_programs-33865cb8"));
    command.arg(name).env("REDIS_URL", server.url());
    command
}

#[test]
#[ignore = "long run in real time"]
fn an_embedded_worker_a_worker_with_blocking_jobs_and_a_whole_service_divide_the_feeds() {
    let server = RedisServer::start();
    let mut embedded = Process::start(&mut program("pairs-blocking", &server));
    let mut blocking = Process::start(&mut program("pairs-sync", &server));
    let addresses = [("HTTP_ADDRESS", "127.0.0.1:0"), ("METRICS_ADDRESS", "127.0.0.1:0")];
    let mut service = Process::start(program("pairs-service", &server).envs(addresses));
    // `pairs-sync` prints its pair only once.
    let latest_query =
        |process: &Process| process.lines().into_iter().rfind(|line| line.starts_with("SELECT "));
    let expected = [0, 1, 2].map(|i| Some(format!("SELECT id FROM feeds WHERE id % 3 = {i}")));
    eventually("they have their pairs", || {
        let mut queries = [&embedded, &blocking, &service].map(latest_query);
        queries.sort();
        (queries == expected).then_some(())
    });

    shut_down(&mut blocking);
    wait_for_pairs(&[&embedded, &service]);
    shut_down(&mut embedded);
    shut_down(&mut service);
}

#[test]
#[ignore = "long run in real time"]
fn the_embedded_worker_on_threads_completes_its_jobs_and_leaves() {
    let server = RedisServer::start();
    let mut worker = Process::start(&mut program("pairs-threads", &server));
    for task in 0..12 {
        let line = format!("completes task {task}");
        eventually(&line, || worker.lines().contains(&line).then_some(()));
    }
    shut_down(&mut worker);
}
