//! A whole worker in the user's own event loop, in one group with a worker on Tokio.

mod wake_ups;

use std::assert_matches;
use std::collections::BTreeSet;
use std::io;
use std::process::Command;
use std::thread;

use n_and_i::boot_time;
use n_and_i_test_support::{Process, RedisServer, eventually, example};
use rustix::process::Signal;

use crate::pairs::{current_pair, pair_of_query};
use crate::start;
use crate::watched::{Pair, TASKS, Watched, check_exclusivity};

/// Returns the pair that covers only the feed of this line.
fn pair_of_feed(line: &str) -> Option<Pair> {
    Some((line.strip_prefix("reads feed ")?.parse().ok()?, TASKS))
}

/// Waits until the first worker, which runs on Tokio, has one of two pairs, and the last worker
/// reads all the other feeds. Fails on two owners.
fn await_shared_feeds(workers: &mut [Watched]) {
    let since = boot_time();
    eventually("the event loop reads the feeds that the Tokio worker does not own", || {
        check_exclusivity(workers);
        let (i, 2) = workers[0].latest_pair_after(since)? else { return None };
        let read: BTreeSet<_> = workers.last()?.pairs_after(since).map(|(feed, _)| feed).collect();
        (0..TASKS).all(|feed| feed % 2 == i || read.contains(&feed)).then_some(())
    });
}

#[test]
#[ignore = "long run in real time"]
fn an_event_loop_shares_the_feeds_with_a_tokio_worker_through_a_replacement() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start = |program| start(program, directory.path(), &server.url(), &[]);
    let start_loop = || Watched::start(|| start("pairs-event-loop"), pair_of_feed);
    let mut workers = vec![Watched::start(|| start("pairs"), pair_of_query), start_loop()];
    await_shared_feeds(&mut workers);

    workers.push(start_loop());
    eventually("the successor has started", || {
        check_exclusivity(&mut workers);
        workers[2].process.says("discover started").then_some(())
    });
    workers[1].process.signal(Signal::TERM);
    await_shared_feeds(&mut workers);

    workers[2].process.signal(Signal::TERM);
    for worker in &mut workers[1..] {
        assert_matches!(worker.process.end().code(), Some(0));
        assert!(worker.process.says("discover stopped"), "the worker must leave its group");
    }
}

/// With `discover` in place of `discover_on`, the hung process would keep its tasks.
#[test]
#[ignore = "real fault scenario"]
fn an_event_loop_that_hangs_loses_its_tasks_to_the_other_worker() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let (_unread, mut output) = io::pipe().unwrap();
    // `Process` captures the standard output, so pass the pipe as the input, and redirect to that.
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" >&0"#]).arg(example("pairs-event-loop"));
    command.env("REDIS_URL", server.url());
    let event_loop = Process::start_with_input(&mut command, output.try_clone().unwrap());
    let other = start("pairs", directory.path(), &server.url(), &[]);
    eventually("they share the feeds", || current_pair(&other).filter(|&(_, n)| n == 2));

    // Once the pipe is full, the next job blocks the loop in `println!`. This thread ends when the
    // test closes the pipe.
    thread::spawn(move || io::copy(&mut io::repeat(0), &mut output));
    eventually("the other worker has all feeds", || current_pair(&other).filter(|&(_, n)| n == 1));
    assert!(!event_loop.says("discover stopped"), "the loop must hang, and not stop");
}
