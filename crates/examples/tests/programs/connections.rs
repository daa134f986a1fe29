//! Who has to open a connection again when workers come and go, or when Redis is away.

mod history;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use n_and_i_test_support::{Process, Processes, RedisServer, eventually, retry_after_stall};

use crate::{said, start};

const DEVICES: usize = 20_000;

/// How many connections each of these has opened and closed so far.
fn counts(processes: &[Process]) -> Vec<(usize, usize)> {
    let count = |process: &Process| (said(process, "opens").len(), said(process, "closes").len());
    processes.iter().map(count).collect()
}

/// Waits until each device has one connection, and every process its part. Two partitions more or
/// less make no difference.
fn settle(processes: &[Process]) {
    let part = DEVICES / processes.len();
    let few = 2 * DEVICES / 251;
    eventually("all devices are connected", || {
        let open: Vec<_> =
            counts(processes).into_iter().map(|(opened, closed)| opened - closed).collect();
        let is_fair = open.iter().all(|open| open.abs_diff(part) <= few);
        (is_fair && open.iter().sum::<usize>() == DEVICES).then_some(())
    });
}

/// Fails if a process missed a deadline, in which case its devices rightly moved.
fn kept_deadlines(processes: &[Process]) -> Result<(), String> {
    let mut lines = processes.iter().flat_map(Process::lines);
    lines.find(|line| history::reports_a_missed_deadline(line)).map_or(Ok(()), Err)
}

#[test]
fn only_connections_to_devices_that_move_close() {
    retry_after_stall("devices keep their connections", Duration::from_secs(2), |interval| {
        let (mut server, mut group) = (RedisServer::start(), Processes::default());
        let result = restart_scale_and_update(&mut server, interval, &mut group);
        // The output is complete only when every process has exited.
        group.stop(group.present.len());
        let outputs: Vec<_> = group.all().map(Process::lines).collect();
        history::assert_exclusive(&outputs);
        result
    });
}

/// Restarts Redis, adds a process, and then replaces every process.
fn restart_scale_and_update(
    server: &mut RedisServer,
    interval: Duration,
    group: &mut Processes,
) -> Result<(), String> {
    let (url, arguments) = (server.url(), [interval.as_secs().to_string()]);
    let start = || start("connections", Path::new("."), &url, &arguments);
    let processes = &mut group.present;
    processes.extend((0..5).map(|_| start()));
    settle(processes);

    let before = counts(processes);
    server.kill();
    eventually("they notice", || {
        processes.iter().all(|process| process.says("registration failed")).then_some(())
    });
    server.restart();
    let is_back = |process: &Process| {
        let lines = process.lines();
        lines.iter().rev().any(|line| line.contains("registry has lost data"))
    };
    eventually("Redis has forgotten them", || processes.iter().all(is_back).then_some(()));
    kept_deadlines(processes)?;
    assert_eq!(counts(processes), before, "no connection closes");

    processes.push(start());
    settle(processes);
    let after = counts(processes);
    kept_deadlines(processes)?;
    let opened = |all: &[(usize, usize)]| all.iter().map(|(opened, _)| opened).sum::<usize>();
    assert_eq!(opened(&after[..5]), opened(&before), "nobody else opens one");
    assert_eq!(after[5].1, 0);

    // Each new process starts before an old one stops.
    for _ in 0..6 {
        let newcomer = start();
        let is_ready =
            || ["standing-by", "took-over", "granted"].iter().any(|word| newcomer.says(word));
        eventually("it stands by or works", || is_ready().then_some(()));
        group.stop(1);
        group.present.push(newcomer);
    }
    let processes = &group.present;
    settle(processes);
    eventually("every process polls", || {
        processes.iter().all(|process| process.says("polls ")).then_some(())
    });
    let mut again = BTreeMap::<String, usize>::new();
    for device in processes.iter().flat_map(|process| said(process, "opens")) {
        *again.entry(device).or_default() += 1;
    }
    assert_eq!(again.len(), DEVICES);
    kept_deadlines(processes)?;
    kept_deadlines(&group.gone)?;
    let twice = again.values().filter(|times| **times > 1).count();
    // A replacement whose standby period ends before its predecessor has drained joins as an
    // additional worker.
    if twice > DEVICES / 20 {
        return Err(format!("{twice} connections were opened more than once"));
    }
    Ok(())
}
