//! The examples as a user runs them: several processes, of which some are killed, stopped or
//! suspended.
#![cfg(unix)]

mod blocking_thread;
mod connections;
mod embedding;
mod http;
mod pairs;
mod pairs_threads;
mod postgres;
mod replica;
mod rooms;
mod service;
mod state_guide;
mod tutorial;
mod uptime_monitor;
mod wallet;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use n_and_i::partitions::PartitionSet;
use n_and_i_contract::{Check, Contract};
use n_and_i_examples::sqlite_registry::SqliteRegistry;
use n_and_i_smol::Smol;
use n_and_i_test_support::{
    PostgresServer, Process, RedisServer, eventually, example, unique_name,
};
use rusqlite::Connection;
use rustix::process::Signal;

/// Starts an example in this directory, with this Redis.
fn start(program: &str, directory: &Path, redis: &str, arguments: &[String]) -> Process {
    let mut command = Command::new(example(program));
    command.args(arguments).current_dir(directory).env("REDIS_URL", redis).env("NO_COLOR", "1");
    Process::start(&mut command)
}

/// Creates a database with the tables of a guide, and returns its name.
fn create_database(postgres: &PostgresServer, guide: &str) -> String {
    let name = unique_name("example");
    let (_, schema) = guide.split_once("<<'SQL'\n").unwrap();
    let (schema, _) = schema.split_once("\nSQL\n").unwrap();
    for (database, sql) in [("postgres", &*format!("CREATE DATABASE \"{name}\"")), (&name, schema)]
    {
        let output = postgres.client("psql", database).args(["-c", sql]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    name
}

/// What follows this word in the lines that begin with it.
fn said(process: &Process, word: &str) -> Vec<String> {
    let lines = process.lines().into_iter();
    lines.filter_map(|line| Some(line.strip_prefix(word)?.trim().to_owned())).collect()
}

/// Returns the partitions that a feed reader has started and not left, according to its output.
fn owned_partitions(output: &str) -> BTreeSet<String> {
    let mut owned = BTreeSet::new();
    for line in output.lines() {
        if let Some(partition) = line.strip_prefix("starts partition ") {
            owned.insert(partition.to_owned());
        } else if let Some(partition) = line.strip_prefix("leaves partition ") {
            owned.remove(partition);
        } else if line.contains("work failed") || line.contains("work dropped") {
            // Such a task ends without its last line.
            let mut fields = line.split(' ');
            if let Some(partition) = fields.find_map(|field| field.strip_prefix("partition=")) {
                owned.remove(partition);
            }
        }
    }
    owned
}

/// Returns whether the feed readers with these outputs own equal shares, and each partition once.
fn is_shared_evenly(outputs: &[String]) -> bool {
    let shares: Vec<_> = outputs.iter().map(|output| owned_partitions(output)).collect();
    let is_fair = shares.iter().all(|share| share.len().abs_diff(251 / shares.len()) <= 1);
    let total: usize = shares.iter().map(BTreeSet::len).sum();
    let distinct: BTreeSet<_> = shares.iter().flatten().collect();
    is_fair && total == 251 && distinct.len() == 251
}

/// Waits until these feed readers share all partitions.
fn share(processes: &[&Process]) {
    eventually("the partitions are shared", || {
        let outputs: Vec<_> = processes.iter().map(|process| process.lines().join("\n")).collect();
        is_shared_evenly(&outputs).then_some(())
    });
}

#[test]
fn each_device_is_polled_by_one_process() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start = || start("device-poller", directory.path(), &server.url(), &[]);
    let mut processes = [start(), start(), start()];
    eventually("they share the devices", || {
        let connected = processes.iter().map(|process| {
            let (got, left) = (said(process, "connects to"), said(process, "leaves"));
            let left: BTreeSet<_> =
                left.iter().filter_map(|line| line.split(" to ").next()).collect();
            got.into_iter().filter(|devices| !left.contains(&**devices)).collect::<Vec<_>>()
        });
        let connected: Vec<_> = connected.collect();
        let all: BTreeSet<_> = connected.iter().flatten().collect();
        let is_fair = connected.iter().all(|devices| devices.len().abs_diff(251 / 3) <= 1);
        (is_fair && all.len() == 251).then_some(())
    });
    for process in &mut processes {
        process.signal(Signal::TERM);
        assert!(process.end().success(), "it leaves in order");
    }
}

#[test]
fn every_feed_is_read() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start = |feeds: &[String]| start("feed-reader", directory.path(), &server.url(), feeds);
    let (mut killed, mut stopped, other) = (start(&[]), start(&[]), start(&[]));
    share(&[&killed, &stopped, &other]);
    let db = Connection::open(directory.path().join("feeds.db")).unwrap();
    // On a slow machine a minute may pass.
    let once = "CREATE TRIGGER once AFTER UPDATE OF due ON feeds WHEN new.due < 9e9
        BEGIN UPDATE feeds SET due = 9000000000 WHERE id = new.id; END";
    db.execute_batch(once).unwrap();

    let feeds: Vec<_> = (0..200).map(|n| format!("https://example.com/{n}")).collect();
    let newcomer = start(&feeds);
    let count = |condition: &str| -> usize {
        let sql = format!("SELECT COUNT(*) FROM feeds WHERE {condition}");
        db.query_row(&sql, (), |row| row.get(0)).unwrap()
    };
    // If one of them pauses, the others may have read all before it goes on.
    let all_read = || [&killed, &stopped, &other].iter().all(|one| !said(one, "reads").is_empty());
    let is_done = || count("TRUE") == 200 && count("due = 0") == 0;
    eventually("all three read", || (all_read() || is_done()).then_some(()));
    killed.signal(Signal::KILL);
    stopped.signal(Signal::TERM);
    killed.end();
    assert!(stopped.end().success(), "it leaves in order");

    eventually("all feeds are read", || (count("due = 0") == 0).then_some(()));
    share(&[&other, &newcomer]);

    let all = [killed, stopped, other, newcomer];
    let read: Vec<String> = all.iter().flat_map(|one| said(one, "reads")).collect();
    let distinct: BTreeSet<&String> = read.iter().collect();
    assert_eq!((distinct.len(), count("TRUE")), (200, 200));
    // A feed is read again only if the killed process was reading it, or if the machine was too
    // busy to finish in time. The killed process was reading at most one in each of its partitions.
    let interrupted = owned_partitions(&all[0].lines().join("\n")).len();
    let lines = all.iter().flat_map(Process::lines);
    let unfinished = interrupted + lines.filter(|line| line.contains("work dropped")).count();
    let reads_of = |process: &Process| said(process, "reads").into_iter();
    let by_survivors: Vec<String> = all[1..].iter().flat_map(reads_of).collect();
    let repeats = by_survivors.len() - by_survivors.iter().collect::<BTreeSet<_>>().len();
    assert!(repeats <= unfinished - interrupted, "{repeats} repeats, {by_survivors:?}");
    assert!(read.len() - distinct.len() <= unfinished, "{unfinished} unfinished, {read:?}");
}

#[test]
fn a_service_that_cannot_register_ends_and_says_why() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let wrong = server.url().replace("redis://", "redis://someone:secret@");
    for (url, reason) in
        [(&*wrong, " refuses: "), ("127.0.0.1", "must be like redis://user:password@host:6379/0")]
    {
        let mut service = start("device-poller", directory.path(), url, &[]);
        assert_eq!(service.end().code(), Some(1));
        let lines = service.lines().join("\n");
        assert!(lines.contains(reason) && !lines.contains("secret"), "{lines}");
    }
}

#[test]
fn a_file_will_do_for_a_registry() {
    let directory = tempfile::tempdir().unwrap();
    let start = || start("file-registry", directory.path(), "", &[]);
    let settle = |processes: &[&Process]| {
        eventually("each partition has one owner", || {
            let owned = processes.iter().map(|process| {
                let latest = said(process, "owns partitions").pop()?;
                latest.parse::<PartitionSet>().ok()
            });
            let owned: Vec<PartitionSet> = owned.collect::<Option<_>>()?;
            let all = owned.iter().fold(PartitionSet::new(), |all, own| all.union(own));
            let fair = 64 / u32::try_from(owned.len()).ok()?;
            let is_settled = all == PartitionSet::all(64)
                && owned.iter().all(|own| own.len().abs_diff(fair) <= 1);
            is_settled.then_some(())
        });
    };
    let (killed, mut stopped, other) = (start(), start(), start());
    settle(&[&killed, &stopped, &other]);
    drop(killed);
    settle(&[&stopped, &other]);
    stopped.signal(Signal::TERM);
    stopped.end();
    settle(&[&other]);
}

#[test]
fn the_registry_keeps_the_contract() {
    let directory = tempfile::tempdir().unwrap();
    let open = async || SqliteRegistry::open(directory.path().join("groups")).unwrap();
    let report = smol::block_on(Contract::new().check(Smol::new(), open)).unwrap();
    for check in [Check::Workers, Check::View, Check::Listing] {
        assert!(
            report.passed.iter().any(|passed| passed.check == check && passed.note.is_none()),
            "{report}"
        );
    }
}
