//! A group that moves from one server to another while it runs.

use n_and_i_test_support::{RedisServer, TestDatabase, eventually};
use rustix::process::Signal;

use super::group::TaskLog;
use crate::child::Program;
use crate::exec::timing::{MEDIUM_INTERVAL, vacant_server};

/// Starts a worker with these store options.
fn start(log: &TaskLog, place: &[&str]) -> Program {
    let group = ["exec", "-v", "--interval", MEDIUM_INTERVAL, "--partitions=12"];
    Program::start(&[&group[..], place, &log.program("polite")].concat())
}

/// Waits until two programs work on all partitions.
fn settle(log: &TaskLog) {
    eventually("two workers have all tasks", || {
        let shares = log.shares();
        let mut partitions: Vec<u32> = shares
            .iter()
            .flat_map(|share| share.split(','))
            .map(|number| number.parse().unwrap())
            .collect();
        partitions.sort_unstable();
        (shares.len() == 2 && partitions.iter().copied().eq(0..12)).then_some(())
    });
}

/// Stops a worker gracefully. A program that has just started may not have its signal handler yet.
fn stop(worker: &mut Program) {
    worker.signal(Signal::TERM);
    let code = worker.end().code();
    assert!(matches!(code, Some(0 | 143)), "{code:?}: {:?}", worker.stderr());
}

/// Replaces the workers one by one, as a deployment does.
fn deploy(log: &TaskLog, old: [Program; 2], place: &[&str]) -> [Program; 2] {
    let before = log.shares();
    let new = [start(log, place), start(log, place)];
    for worker in &new {
        worker.wait_for_error("waits for the old group to end");
    }
    let [mut first, mut second] = old;
    stop(&mut first);
    // The other one still works, and may get what the first one had.
    for worker in &new {
        assert!(!worker.stderr().iter().any(|line| line.contains("program started")), "{before:?}");
    }
    stop(&mut second);
    settle(log);
    new
}

#[test]
#[ignore = "long run in real time"]
fn no_task_has_two_owners_while_a_running_group_migrates_between_stores() {
    let (log, database) = (TaskLog::new(), TestDatabase::create());
    let servers = [vacant_server(), RedisServer::start()];
    let [first, second] = servers.each_ref().map(RedisServer::url);
    let postgres = database.url();
    let workers = [(); 2].map(|()| start(&log, &["--name=x", "--redis", &first]));
    settle(&log);
    let workers = deploy(&log, workers, &["--name=x", "--redis", &second, "--moved-from", &first]);
    let moved = ["--moved-from", &second, "--moved-from-name=x"];
    let place = [&["--name=feeds", "--postgres", &postgres][..], &moved].concat();
    let workers = deploy(&log, workers, &place);
    for mut worker in workers {
        stop(&mut worker);
    }
    let log = log.entries();
    assert!(log.iter().all(|entry| entry.what != "CONFLICT"), "{log:#?}");
    assert!(log.iter().filter(|entry| entry.what == "finished").count() >= 6, "{log:#?}");
}
