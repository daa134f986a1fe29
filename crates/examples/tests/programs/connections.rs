//! With `run_each`, each device has one connection when workers come and go, or when Redis is away.
//!
//! `worker::disruption` in `tests/driver` checks that no other work restarts meanwhile.

mod history;
mod program;

use std::time::Duration;

use n_and_i_test_support::{Process, Processes, RedisServer, command_for, eventually};
use rustix::process::Signal;

use program::DEVICES;

fn open_connections(process: &Process) -> usize {
    let lines = process.lines();
    let count = |verb: &str| lines.iter().filter(|line| line.starts_with(verb)).count();
    count("opens") - count("closes")
}

/// Waits until each device has one connection, and every process its part. Two partitions more or
/// less make no difference.
fn settle(processes: &[Process]) {
    let part = DEVICES / processes.len();
    let few = 2 * DEVICES / 251;
    eventually("all devices are connected", || {
        let open: Vec<_> = processes.iter().map(open_connections).collect();
        let is_fair = open.iter().all(|open| open.abs_diff(part) <= few);
        (is_fair && open.iter().sum::<usize>() == DEVICES).then_some(())
    });
}

#[test]
#[ignore = "real fault scenario"]
fn no_device_has_two_owners_in_an_outage_a_join_and_a_replacement() {
    let mut command = command_for(|| program::run(Duration::from_millis(10)));
    let mut server = RedisServer::start();
    command.env("REDIS_URL", server.url());
    let mut start = || Process::start(&mut command);
    let mut group = Processes::default();
    group.present.extend([start(), start()]);
    settle(&group.present);

    server.kill();
    eventually("they notice", || {
        group.all().all(|process| process.says("registration failed")).then_some(())
    });
    server.restart();
    group.present.push(start());
    settle(&group.present);

    let successor = start();
    let is_ready = || ["standing-by", "opens"].iter().any(|word| successor.says(word));
    eventually("it stands by or works", || is_ready().then_some(()));
    group.stop(1);
    group.present.push(successor);
    settle(&group.present);
    eventually("every process polls", || {
        group.all().all(|process| process.says("polls ")).then_some(())
    });

    // The output is complete only when every process has exited.
    group.stop(group.present.len());
    let outputs: Vec<_> = group.all().map(Process::lines).collect();
    history::assert_exclusive(&outputs);
}

#[test]
#[ignore = "real fault scenario"]
fn a_shutdown_cancels_an_unanswered_login() {
    let mut command = command_for(|| program::run(Duration::from_hours(1)));
    let redis = RedisServer::start();
    let mut worker = Process::start(command.env("REDIS_URL", redis.url()));
    eventually("a login hangs", || worker.says("a login begins").then_some(()));
    worker.signal(Signal::TERM);
    assert!(worker.end().success());
    assert!(!worker.says("work dropped"));
}
