//! The program of the README, and an embedder of the pairs `Machine`.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use n_and_i::boot_time;
use n_and_i_test_support::{Ledger, Process, RedisServer, Tenure, eventually};
use rustix::process::Signal;

use super::PROGRAMS;

fn shut_down(process: &mut Process) {
    process.signal(Signal::TERM);
    assert!(process.end().success(), "the program shuts down gracefully");
}

/// Returns the devices to which `device-poller` is connected.
fn devices(process: &Process) -> BTreeSet<u32> {
    let mut connected = BTreeSet::new();
    for line in process.lines() {
        let Some((verb, rest)) = line.split_once(" [") else { continue };
        let Some((list, _)) = rest.split_once(']') else { continue };
        let listed = list.split(", ").map(|device| device.parse::<u32>().unwrap());
        match verb {
            "connects to" => connected.extend(listed),
            "leaves" => connected = &connected - &listed.collect(),
            _ => {}
        }
    }
    connected
}

#[test]
#[ignore = "long run in real time"]
fn the_program_of_the_readme() {
    let server = RedisServer::start();
    let start = || {
        Process::start(Command::new(PROGRAMS).arg("device-poller").env("REDIS_URL", server.url()))
    };
    let mut one = start();
    let mut other = start();
    eventually("they share the devices", || {
        let [of_one, of_other] = [&one, &other].map(devices);
        let both_work = !of_one.is_empty() && !of_other.is_empty();
        let is_complete = of_one.len() + of_other.len() == 1000;
        (both_work && is_complete && of_one.is_disjoint(&of_other)).then_some(())
    });
    shut_down(&mut one);
    assert!(devices(&one).is_empty());
    eventually("the other has all devices", || (devices(&other).len() == 1000).then_some(()));
    shut_down(&mut other);
}

/// Returns the jobs of `embedded-pairs`, each with its task.
pub(crate) fn jobs(worker: usize, process: &Process) -> Vec<(u64, Tenure)> {
    let parse = |line: &str| {
        let numbers: Vec<u64> = line.split(' ').map(|word| word.parse().unwrap()).collect();
        let [task, token, from, until] = numbers[..] else { panic!("job {line}") };
        (task, Tenure { worker, token: Some(token.try_into().unwrap()), from, until })
    };
    process.lines().iter().filter_map(|line| line.strip_prefix("job ")).map(parse).collect()
}

/// Waits until the processes have all pairs of a group of their size, and then for a job on each task.
pub(crate) fn wait_for_pairs(processes: &[&Process]) {
    let count = processes.len();
    let expected: BTreeSet<_> = (0..count).map(|index| format!("pair {index} {count}")).collect();
    let latest_pair =
        |process: &&Process| process.lines().into_iter().rfind(|line| line.starts_with("pair "));
    eventually("they have their pairs", || {
        let pairs: BTreeSet<_> = processes.iter().filter_map(latest_pair).collect();
        (pairs == expected).then_some(())
    });
    let since = boot_time().as_nanos();
    eventually("all tasks are served", || {
        let jobs = processes.iter().flat_map(|process| jobs(0, process));
        let recent = jobs.filter(|(_, tenure)| tenure.from > since);
        let served: BTreeSet<_> = recent.map(|(task, _)| task).collect();
        (served.len() == 12).then_some(())
    });
}

#[test]
#[ignore = "real fault scenario"]
fn embedders_share_by_pairs_and_hand_their_index_over() {
    // A stall of a quarter of an interval can turn the hand-off into a join.
    let interval = Duration::from_secs(12);
    let server = RedisServer::start();
    let start = |standby_intervals: &str| {
        let mut command = Command::new(PROGRAMS);
        command.arg("embedded-pairs").arg(server.url());
        Process::start(command.arg(interval.as_millis().to_string()).arg(standby_intervals))
    };
    let mut leaving = start("0");
    let crashing = start("0");
    wait_for_pairs(&[&leaving, &crashing]);

    let mut standby = start("20");
    eventually("the standby waits", || standby.says("stands by").then_some(()));
    shut_down(&mut leaving);
    wait_for_pairs(&[&standby, &crashing]);

    crashing.signal(Signal::KILL);
    wait_for_pairs(&[&standby]);
    shut_down(&mut standby);

    let workers = [&leaving, &crashing, &standby].into_iter().enumerate();
    Ledger::of_jobs(workers.flat_map(|(index, process)| jobs(index, process))).check();
    assert!(standby.says("took over"), "it joined instead");
}
