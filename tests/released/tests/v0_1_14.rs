//! The programs that were new in `46ec94ab` work with the current code.

mod pairs_threads;

use std::io::{self, Write};
use std::process::Command;

use n_and_i_test_support::{Process, RedisServer, eventually};

use crate::v0_1_2::programs::wait_for_pairs;
use crate::v0_1_2::shut_down;

fn program(name: &str, server: &RedisServer) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_programs-46ec94ab"));
    command.arg(name).env("REDIS_URL", server.url());
    command
}

#[test]
#[ignore = "long run in real time"]
fn a_blocking_worker_and_a_whole_service_divide_the_feeds() {
    let server = RedisServer::start();
    let blocking = Process::start(&mut program("pairs-blocking", &server));
    let addresses = [("HTTP_ADDRESS", "127.0.0.1:0"), ("METRICS_ADDRESS", "127.0.0.1:0")];
    let mut service = Process::start(program("pairs-service", &server).envs(addresses));
    wait_for_pairs(&[&blocking, &service]);
    shut_down(&mut service);
}

#[test]
#[ignore = "long run in real time"]
fn the_worker_on_threads_completes_its_jobs_and_leaves() {
    let server = RedisServer::start();
    let (input, mut keyboard) = io::pipe().unwrap();
    let mut worker = Process::start_with_input(&mut program("pairs-threads", &server), input);
    for task in 0..12 {
        let line = format!("completes task {task}");
        eventually(&line, || worker.lines().contains(&line).then_some(()));
    }
    writeln!(keyboard).unwrap();
    assert!(worker.end().success());
}
