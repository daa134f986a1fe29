//! The second program of Getting started, and its rolling update.
//!
//! Real processes follow the page's steps on a real Redis. But on a busy machine, a stall can turn
//! their hand-off into a rebalance. So only the test in virtual time asserts that the successor gets
//! the old worker's feeds, and that the other worker does not pause.

#![allow(clippy::unused_async, reason = "the page's loader stands in for a query")]

mod virtual_time;

use n_and_i_test_support::{Process, RedisServer, command_for, eventually};
use rustix::process::Signal;

include!("tutorial/program.rs");

const PAGE: &str = include_str!("../../../../docs/guides/getting-started.md");
const PROGRAM: &str = include_str!("tutorial/program.rs");

/// The feeds of two workers.
const SHARES: [[i64; 3]; 2] = [[0, 2, 4], [1, 3, 5]];

#[test]
fn the_page_has_the_tested_program_and_promises() {
    assert!(PAGE.contains(&format!("```rust,no_run\n{PROGRAM}```\n")), "the programs differ");
    for promise in [
        "Once a second, one worker fetches the feeds 0, 2 and 4, and the other fetches 1, 3 and 5.",
        "When it logs `standing-by`, stop one of the old workers with Ctrl-C, within five seconds.",
    ] {
        assert!(PAGE.contains(promise), "the page no longer says: {promise}");
    }
}

#[test]
#[ignore = "long run in real time"]
fn two_processes_split_the_feeds_and_a_third_replaces_one() {
    let mut command = command_for(|| main().unwrap());
    let server = RedisServer::start();
    let mut start = || Process::start(command.env("REDIS_URL", server.url()));
    let (mut replaced, kept) = (start(), start());
    await_split([&replaced, &kept]);

    let successor = start();
    eventually("the third worker is a standby", || {
        // A stall of seconds makes an old worker miss an interval. A new one then joins at once.
        let has_stalled = [&replaced, &kept].iter().any(|old| old.says("lease expired"));
        (successor.says("standing-by") || has_stalled).then_some(())
    });
    replaced.signal(Signal::INT);
    assert!(replaced.end().success(), "Ctrl-C stops the old worker gracefully");
    await_split([&successor, &kept]);

    for mut worker in [successor, kept] {
        worker.signal(Signal::INT);
        assert!(worker.end().success(), "Ctrl-C stops each remaining worker gracefully");
    }
}

/// Waits until each worker has fetched one of the [`SHARES`] twice in a row, counted from this call.
fn await_split(workers: [&Process; 2]) {
    let earlier = workers.map(|worker| fetched_feeds(worker).len());
    eventually("the workers split the feeds", || {
        let mut shares = Vec::new();
        for (worker, earlier) in workers.into_iter().zip(earlier) {
            let feeds = fetched_feeds(worker);
            let latest = feeds[earlier..].last_chunk::<6>()?;
            shares.push(SHARES.into_iter().find(|share| share.repeat(2) == latest)?);
        }
        (shares[0] != shares[1]).then_some(())
    });
}

fn fetched_feeds(worker: &Process) -> Vec<i64> {
    let feed_of = |line: &String| {
        let (feed, _url) = line.strip_prefix("fetches feed ")?.split_once(" from ")?;
        feed.parse().ok()
    };
    worker.lines().iter().filter_map(feed_of).collect()
}
