//! The programs of the tutorials, workers behind sentinels, and a user's tests with `LoopTest`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use n_and_i_test_support::{
    Process, RedisServer, Sentinel, SentinelSetup, TestDatabase, eventually,
};

use super::{program, shut_down};

const FEEDS: usize = 20;

/// Returns the partitions that a `feed-reader` has started and not left.
fn partitions(process: &Process) -> BTreeSet<String> {
    let mut owned = BTreeSet::new();
    for line in process.lines() {
        if let Some(number) = line.strip_prefix("starts partition ") {
            owned.insert(number.to_owned());
        } else if let Some(number) = line.strip_prefix("leaves partition ") {
            owned.remove(number);
        } else if line.contains("work dropped") {
            // After a stall, a task ends without its last line.
            owned.retain(|number| !line.contains(&format!("owned=partitions {number} ")));
        }
    }
    owned
}

/// Checks that two feed readers read all feeds, share the partitions, and hand them over.
fn check_feed_readers(mut one: Process, mut other: Process) {
    eventually("they share the partitions", || {
        let [of_one, of_other] = [&one, &other].map(partitions);
        let is_fair = of_one.len().abs_diff(of_other.len()) == 1;
        (is_fair && of_one.is_disjoint(&of_other) && of_one.len() + of_other.len() == 251)
            .then_some(())
    });
    eventually("all feeds are read", || {
        let lines = [one.lines(), other.lines()].concat();
        let read: BTreeSet<_> = lines.iter().filter(|line| line.starts_with("reads ")).collect();
        (read.len() == FEEDS).then_some(())
    });
    shut_down(&mut one);
    eventually("the other has all partitions", || (partitions(&other).len() == 251).then_some(()));
    shut_down(&mut other);
}

#[test]
fn the_tutorial() {
    check_tutorial(program);
}

/// Runs a release's `feed-reader`. `program` returns the command for a name and a directory.
pub(crate) fn check_tutorial(program: fn(&str, &Path) -> Command) {
    let server = RedisServer::start();
    let directory = tempfile::tempdir().unwrap();
    let command = || {
        let mut command = program("feed-reader", directory.path());
        command.env("REDIS_URL", server.url());
        command
    };
    let feeds = (0..FEEDS).map(|number| format!("https://example.com/{number}"));
    let first = Process::start(command().args(feeds));
    eventually("the first reader has started", || first.says("starts partition").then_some(()));
    check_feed_readers(first, Process::start(&mut command()));
}

#[test]
#[ignore = "long run in real time"]
fn the_tutorial_for_postgres() {
    check_tutorial_for_postgres(program);
}

/// Like [`check_tutorial`], for `feed-reader-postgres`.
pub(crate) fn check_tutorial_for_postgres(program: fn(&str, &Path) -> Command) {
    let database = TestDatabase::create();
    let table = format!(
        "CREATE TABLE feeds
            (id bigint PRIMARY KEY, url text NOT NULL, due timestamptz NOT NULL DEFAULT now());
        INSERT INTO feeds SELECT n, 'https://example.com/' || n FROM generate_series(1, {FEEDS}) AS n"
    );
    let mut psql = database.client("psql");
    assert!(Process::start(psql.args(["--command", &table])).end().success());
    let start = || {
        let mut command = program("feed-reader-postgres", Path::new("."));
        Process::start(command.env("POSTGRES_URL", database.url()))
    };
    check_feed_readers(start(), start());
}

fn start_pair_reader(url: &str) -> Process {
    Process::start(program("pair-reader", Path::new(".")).arg(url))
}

/// Waits until the `pair-reader`s have run new queries, with all pairs of a group of their size.
pub(crate) fn wait_for_pairs(processes: &[&Process]) {
    let queries = |process: &Process| -> Vec<String> {
        process.lines().into_iter().filter(|line| line.starts_with("SELECT ")).collect()
    };
    let count = processes.len();
    let query = |index| format!("SELECT id FROM feeds WHERE id % {count} = {index}");
    let expected: BTreeSet<_> = (0..count).map(query).collect();
    let earlier: Vec<_> = processes.iter().map(|process| queries(process).len()).collect();
    eventually("they have their pairs", || {
        let mut latest = BTreeSet::new();
        for (process, &earlier) in processes.iter().zip(&earlier) {
            latest.insert(queries(process).split_off(earlier).pop()?);
        }
        (latest == expected).then_some(())
    });
}

#[test]
#[ignore = "real fault scenario"]
fn workers_follow_the_failover_of_their_sentinels() {
    let mut setup = SentinelSetup::start();
    let mut one = start_pair_reader(&setup.url());
    let mut other = start_pair_reader(&setup.url());
    wait_for_pairs(&[&one, &other]);

    let primary = eventually("the sentinels agree", || setup.primary());
    setup.server_mut(primary).kill();
    setup.failed_over(primary);
    // Only the new primary can count a third worker, so no earlier lease passes this check.
    let mut third = start_pair_reader(&setup.url());
    wait_for_pairs(&[&one, &other, &third]);
    [&mut one, &mut other, &mut third].into_iter().for_each(shut_down);
}

/// The URL has all of its optional parts, and the sentinel's user has only the documented rights.
#[test]
#[ignore = "real fault scenario"]
fn one_live_sentinel_is_enough_and_has_its_own_credentials() {
    let server = RedisServer::start();
    server.command::<()>(&["ACL", "SETUSER", "worker", "on", ">open#1", "~*", "+@all"]);
    let [live, frozen, also_frozen] = [(); 3].map(|()| Sentinel::watching(server.port(), ""));
    let user = "ACL SETUSER watcher on >sesame +sentinel|master +sentinel|get-master-addr-by-name";
    live.command(&Vec::from_iter(user.split(' ')));
    live.command(&["ACL", "SETUSER", "default", "off"]);
    frozen.suspend();
    also_frozen.suspend();

    let hosts = [&frozen, &live, &also_frozen].map(Sentinel::address).join(",");
    let mut worker = start_pair_reader(&format!(
        "redis+sentinel://worker:open%231@{hosts}/primary/5\
         ?sentinel_password=sesame&sentinel_username=watcher"
    ));
    wait_for_pairs(&[&worker]);
    let keyspace: String = server.command(&["INFO", "keyspace"]);
    assert!(keyspace.contains("db5:") && !keyspace.contains("db0:"), "{keyspace}");
    shut_down(&mut worker);
}

/// Runs a test with `LoopTest`. Returns whether it has passed, and its output.
fn run_loop_test(name: &str) -> (bool, String) {
    let output = program(name, Path::new(".")).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

#[test]
#[ignore = "long search"]
fn the_loops_of_the_guide_pass_the_loop_test() {
    for name in ["test-partitions-loop", "test-pairs-loop"] {
        let (has_passed, output) = run_loop_test(name);
        assert!(has_passed, "{name}: {output}");
        let completed: u64 = output.trim().strip_prefix("completed ").unwrap().parse().unwrap();
        assert!(completed > 0, "{name}");
    }
}

#[test]
fn a_loop_that_does_not_check_its_holds_fails_the_loop_test() {
    let (has_passed, output) = run_loop_test("test-unchecked-loop");
    assert!(!has_passed && output.contains("may_finish"), "{output}");
}
