//! Programs of users of released versions do their job with this one.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use n_and_i::partitions::{Answer, Request, Says, Table, Terms};
use n_and_i::{ServerTime, WorkerId};
use n_and_i_test_support::{Process, Processes, RedisServer, TestDatabase, eventually};
use rustix::process::Signal;

/// Starts one of the programs in this directory, with this Redis.
macro_rules! start {
    ($program:literal, $directory:expr, $redis:expr) => {
        start(env!(concat!("CARGO_BIN_EXE_", $program)), $directory, $redis, &[])
    };
}

fn start(program: &str, directory: &Path, redis: &str, arguments: &[&str]) -> Process {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(directory).env("REDIS_URL", redis).env("NO_COLOR", "1");
    Process::start(&mut command)
}

/// What follows this word in the lines that begin with it.
fn said(process: &Process, word: &str) -> Vec<String> {
    let lines = process.lines().into_iter();
    lines.filter_map(|line| Some(line.strip_prefix(word)?.trim().to_owned())).collect()
}

fn share_by_pairs(processes: &[&Process]) {
    eventually("they share by pairs", || have_all_pairs(processes).then_some(()));
}

/// Returns whether the latest pairs that these wrote, at the end of a line, are all of a group of their size.
fn have_all_pairs(processes: &[&Process]) -> bool {
    let pair = |process: &&Process| {
        process.lines().iter().rev().find_map(|line| {
            let mut words = line.rsplit(' ');
            let (n, of, i) = (words.next()?, words.next()?, words.next()?);
            (of == "of").then_some((i.parse::<usize>().ok()?, n.parse::<usize>().ok()?))
        })
    };
    let mut pairs: Vec<_> = processes.iter().filter_map(pair).collect();
    pairs.sort_unstable();
    pairs.into_iter().eq((0..processes.len()).map(|i| (i, processes.len())))
}

/// Waits until each of 12 partitions is owned by one of these, as their latest lines say, and each owns as many.
fn share_partitions(processes: &[&Process]) {
    let latest = |process: &&Process| -> Option<Vec<u32>> {
        let list = said(process, "owns partitions").pop()?;
        list.trim_matches(['[', ']']).split(", ").map(|partition| partition.parse().ok()).collect()
    };
    eventually("they share the partitions", || {
        let owned: Vec<_> = processes.iter().map(latest).collect::<Option<_>>()?;
        let is_fair = owned.iter().all(|own| own.len() == 12 / processes.len());
        let mut all = owned.concat();
        all.sort_unstable();
        (is_fair && all.into_iter().eq(0..12)).then_some(())
    });
}

fn leaves(process: &mut Process) {
    process.signal(Signal::TERM);
    assert!(process.end().success(), "it leaves in order");
}

#[test]
#[ignore = "long run in real time"]
fn the_program_of_the_readme() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start = || start!("device-poller", directory.path(), &server.url());
    let mut processes = [start(), start(), start()];
    eventually("each device is polled by one", || {
        // None has more than four of ten.
        let latest = processes.iter().flat_map(|process| {
            let mut polled = said(process, "polls device");
            polled.drain(..polled.len().saturating_sub(4));
            polled.sort_unstable();
            polled.dedup();
            polled
        });
        let mut latest: Vec<u32> = latest.map(|device| device.parse().unwrap()).collect();
        latest.sort_unstable();
        latest.into_iter().eq(0..10).then_some(())
    });
    processes.iter_mut().for_each(leaves);
}

#[test]
fn the_tutorial() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let mut one = start!("feed-reader", directory.path(), &server.url());
    let other = start!("feed-reader", directory.path(), &server.url());
    share_by_pairs(&[&one, &other]);
    let feeds: Vec<_> = (0..20).map(|n| format!("https://example.com/{n}")).collect();
    let feeds: Vec<_> = feeds.iter().map(String::as_str).collect();
    let program = env!("CARGO_BIN_EXE_feed-reader");
    let newcomer = self::start(program, directory.path(), &server.url(), &feeds);
    eventually("all feeds are read", || {
        let read = [&one, &other, &newcomer].into_iter().flat_map(|one| said(one, "reads"));
        let mut read: Vec<_> = read.collect();
        read.sort_unstable();
        read.dedup();
        (read.len() == feeds.len()).then_some(())
    });
    leaves(&mut one);
    share_by_pairs(&[&other, &newcomer]);
}

#[test]
#[ignore = "real fault scenario"]
fn a_loop_of_ones_own_around_the_core() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start = || start!("blocking-thread", directory.path(), &server.url());
    // This program exits if a reply comes after its deadline, so it needs a supervisor.
    let supervise_until_shared = |group: &mut Processes| {
        eventually("they share by pairs", || {
            for process in group.present.iter_mut().filter(|process| process.says("NotInFlight")) {
                group.gone.push(std::mem::replace(process, start()));
            }
            have_all_pairs(&Vec::from_iter(&group.present)).then_some(())
        });
    };
    let mut group = Processes::default();
    group.present.extend([start(), start(), start()]);
    supervise_until_shared(&mut group);
    group.end_newest(Signal::KILL);
    supervise_until_shared(&mut group);
    let mut done = BTreeMap::<String, usize>::new();
    for task in group.all().flat_map(|one| said(one, "task")) {
        *done.entry(task.split(' ').next().unwrap().to_owned()).or_default() += 1;
    }
    assert!(done.values().all(|times| *times == 1), "{done:?}");
}

#[test]
#[ignore = "real fault scenario"]
fn a_registry_of_ones_own() {
    let directory = tempfile::tempdir().unwrap();
    let start = || start!("file-registry", directory.path(), "");
    // This program fails if another one makes the file at the same moment.
    let killed = start();
    share_by_pairs(&[&killed]);
    let (one, other) = (start(), start());
    share_by_pairs(&[&killed, &one, &other]);
    drop(killed);
    share_by_pairs(&[&one, &other]);
}

#[test]
fn pairs_one_after_the_other() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start = || start!("pairs-next", directory.path(), &server.url());
    let (mut one, other) = (start(), start());
    share_by_pairs(&[&one, &other]);
    leaves(&mut one);
    assert!(one.lines().iter().any(|line| line == "left"), "{one:?}");
    share_by_pairs(&[&other]);
    eventually("the other has done all tasks", || {
        (0..12).all(|task| other.says(&format!("task {task} "))).then_some(())
    });
    // Of two owners of a task, the later has the greater token.
    let mut tokens = BTreeMap::<String, [Vec<i64>; 2]>::new();
    for (worker, process) in [one, other].iter().enumerate() {
        for line in said(process, "task") {
            let (task, token) = line.split_once(' ').unwrap();
            tokens.entry(task.to_owned()).or_default()[worker].push(token.parse().unwrap());
        }
    }
    assert_eq!(tokens.len(), 12);
    for (task, [one, other]) in tokens {
        assert!(one.iter().all(|token| !other.contains(token)), "{task}: {one:?} {other:?}");
    }
}

#[test]
fn partitions_by_either_loop_and_client() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let mut next = start!("partitions-next", directory.path(), &server.url());
    let mut run = start!("partitions-run", directory.path(), &server.url());
    let other = start!("partitions-run", directory.path(), &server.url());
    share_partitions(&[&next, &run, &other]);
    leaves(&mut next);
    assert!(next.lines().iter().any(|line| line == "left"), "{next:?}");
    share_partitions(&[&run, &other]);
    leaves(&mut run);
    share_partitions(&[&other]);
}

/// Checks that a worker of a moved group waits before it owns anything. It may take over at any
/// time afterwards, because a stall can end the old group.
fn waits_for_the_old_group(process: &Process) {
    let waits = |line: &str| line.contains("waits for the old group to end");
    let first = eventually("it waits or works", || {
        process.lines().into_iter().find(|line| waits(line) || line.contains("owns partitions"))
    });
    assert!(waits(&first), "{first}");
}

#[test]
fn a_task_for_each_partition_moves_from_redis_to_postgres() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let postgres = TestDatabase::create();
    let program = env!("CARGO_BIN_EXE_partitions-each");
    let two = |arguments: &[&str]| {
        [(); 2].map(|()| start(program, directory.path(), &server.url(), arguments))
    };
    let mut old = two(&[]);
    share_partitions(&old.each_ref());
    let mut new = two(&[&postgres.url()]);
    new.iter().for_each(waits_for_the_old_group);
    old.iter_mut().for_each(leaves);
    share_partitions(&new.each_ref());
    new.iter_mut().for_each(leaves);
}

#[test]
#[ignore = "real fault scenario"]
fn a_lease_registry_of_ones_own_withholds_ownership_and_moves() {
    let directory = tempfile::tempdir().unwrap();
    let start = |files| start(env!("CARGO_BIN_EXE_lease-registry"), directory.path(), "", files);
    let old = start(&["old.db"]);
    eventually("it renews its lease", || (said(&old, "renewed").len() > 5).then_some(()));
    assert!(!old.says("owns partitions"));
    std::fs::write(directory.path().join("ready"), "").unwrap();
    share_partitions(&[&old]);
    let new = start(&["new.db", "old.db"]);
    waits_for_the_old_group(&new);
    drop(old);
    share_partitions(&[&new]);
}

/// Waits until the numbers that these processes list as their own are each of `0..count` once, and each lists some.
fn share(count: usize, processes: &[&Process], own: impl Fn(&Process) -> Vec<usize>) {
    eventually("they share the tasks", || {
        let owned: Vec<_> = processes.iter().map(|process| own(process)).collect();
        let mut all = owned.concat();
        all.sort_unstable();
        (owned.iter().all(|own| !own.is_empty()) && all.into_iter().eq(0..count)).then_some(())
    });
}

/// Returns what follows the word `starts` more often than the word `ends`.
fn running(process: &Process, starts: &str, ends: &str) -> Vec<String> {
    let mut running = Vec::new();
    for line in process.lines() {
        if let Some(started) = line.strip_prefix(starts) {
            running.push(started.trim().to_owned());
        } else if let Some(ended) = line.strip_prefix(ends) {
            running.retain(|it| !ended.trim().starts_with(it.as_str()));
        }
    }
    running
}

#[test]
#[ignore = "long run in real time"]
fn the_program_of_the_readme_of_869f397() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start = || start!("device-poller-869f397", directory.path(), &server.url());
    let devices = |process: &Process| {
        let lists = running(process, "connects to", "leaves");
        let numbers = lists.iter().flat_map(|list| list.trim_matches(['[', ']']).split(", "));
        numbers.map(|number| number.parse().unwrap()).collect()
    };
    let (mut one, other) = (start(), start());
    share(1000, &[&one, &other], devices);
    leaves(&mut one);
    share(1000, &[&other], devices);
}

#[test]
fn the_tutorial_of_869f397() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let program = env!("CARGO_BIN_EXE_feed-reader-869f397");
    let mut first = start(program, directory.path(), &server.url(), &[]);
    eventually("it owns everything", || first.says("owns 251 partitions").then_some(()));
    let feeds: Vec<_> = (0..20).map(|n| format!("https://example.com/{n}")).collect();
    let feeds: Vec<_> = feeds.iter().map(String::as_str).collect();
    let second = start(program, directory.path(), &server.url(), &feeds);
    eventually("they share the partitions", || {
        let mut counts = [said(&first, "owns").pop()?, said(&second, "owns").pop()?];
        counts.sort_unstable();
        (counts == ["125 partitions", "126 partitions"]).then_some(())
    });
    eventually("all feeds are read", || {
        let read = [said(&first, "reads"), said(&second, "reads")].concat();
        feeds.iter().all(|feed| read.iter().any(|it| it == feed)).then_some(())
    });
    leaves(&mut first);
}

#[test]
fn tasks_are_created_changed_and_deleted() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let store = |count: usize, site: &str| {
        let monitors: String = (0..count).map(|id| format!("{id} {site}\n")).collect();
        // Renamed, so that no load sees half of the file.
        std::fs::write(directory.path().join("next"), monitors + "101 invalid\n").unwrap();
        std::fs::rename(directory.path().join("next"), directory.path().join("monitors")).unwrap();
    };
    // A run that still has an earlier value counts as an unknown task.
    let checking = |site: &'static str| {
        move |process: &Process| {
            let id = |run: &String| run.strip_suffix(site)?.trim().parse().ok();
            running(process, "starts", "ends").iter().map(|run| id(run).unwrap_or(999)).collect()
        }
    };
    store(24, "https://a.example");
    let start = || start!("task-runner", directory.path(), &server.url());
    let (mut one, other) = (start(), start());
    share(24, &[&one, &other], checking("https://a.example"));
    store(12, "https://b.example");
    share(12, &[&one, &other], checking("https://b.example"));
    for line in ["failing 101 in 5: not a URL", "reloaded key 0"] {
        eventually(line, || (one.says(line) || other.says(line)).then_some(()));
    }
    leaves(&mut one);
    share(12, &[&other], checking("https://b.example"));
}

#[test]
#[ignore = "real fault scenario"]
fn a_singleton_leaves_a_broken_worker() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start =
        |name| start(env!("CARGO_BIN_EXE_singleton"), directory.path(), &server.url(), name);
    let tokens = |process: &Process| -> Vec<i64> {
        said(process, "reports with token").iter().map(|token| token.parse().unwrap()).collect()
    };
    let first = start(&["first"]);
    eventually("the first worker reports", || tokens(&first).pop());
    std::fs::write(directory.path().join("first.broken"), "").unwrap();
    let mut second = start(&["second"]);
    let token = eventually("the second worker reports", || tokens(&second).pop());
    assert!(tokens(&first).iter().all(|earlier| *earlier < token));
    leaves(&mut second);
}

#[test]
fn workers_and_a_gateway_agree_on_the_routes() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let start =
        |address| start(env!("CARGO_BIN_EXE_router"), directory.path(), &server.url(), address);
    let agree = |processes: &[&Process], addresses: &[&str]| {
        eventually("they agree on the routes", || {
            let latest = processes.iter().map(|process| said(process, "routes").pop());
            let routes: Vec<_> = latest.collect::<Option<_>>()?;
            let count = |address| routes[0].split(' ').filter(|it| it == address).count();
            let is_fair = addresses.iter().all(|address| count(address) == 12 / addresses.len());
            (is_fair && routes.iter().all(|it| *it == routes[0])).then_some(())
        });
    };
    let (mut one, other, gateway) = (start(&["one:80"]), start(&["other:80"]), start(&[]));
    agree(&[&one, &other, &gateway], &["one:80", "other:80"]);
    leaves(&mut one);
    agree(&[&other, &gateway], &["other:80"]);
}

#[test]
#[ignore = "long run in real time"]
fn a_lease_store_of_ones_own_carries_loads_failures_and_commands() {
    let directory = tempfile::tempdir().unwrap();
    let start =
        |arguments| start(env!("CARGO_BIN_EXE_lease-store"), directory.path(), "", arguments);
    let shows = |expected: &[&str]| {
        eventually(&expected.join(", "), || {
            let mut show = start(&["show"]);
            (show.end().success() && expected.iter().all(|line| show.says(line))).then_some(())
        });
    };
    // The program fails while the file is locked, or while a stalled worker is evicted.
    let command = |arguments| {
        eventually("the command is stored", || start(arguments).end().success().then_some(()));
    };
    let _workers = [start(&["work", "a", "1"]), start(&["work", "b", "2"])];
    shows(&[r#"groups ["store"]"#, "a is Member", "b is Member", "hottest 0"]);
    command(&["drain", "b"]);
    shows(&["a owns 12 partitions", "b is Leaving"]);
    std::fs::write(directory.path().join("7.broken"), "").unwrap();
    shows(&["failing 7: disk 100% full; stopped"]);
    command(&["resume", "b"]);
    shows(&["b is Member"]);
}

/// `601fc46` wrote this table: two members, a standby and a refused worker.
#[test]
fn a_stored_table_keeps_its_assignments() {
    let text = include_str!("../../tables/version-1.txt");
    let table: Table = text.parse().unwrap();
    assert_eq!(table.to_string(), text.trim_end(), "a rollback can read it");
    let (mut table, terms) = (Some(table), Terms { interval_millis: 5000, partitions: 12 });
    let at = ServerTime::from_micros(1_800_000_001_000_000);
    let era = Some(text.split(' ').nth(3).unwrap().parse().unwrap());
    for (worker, assigned) in [(1, "0-5"), (2, "6-11")] {
        let mut request = Request::new(WorkerId::from_u128(worker), Says::Stays);
        (request.era, request.number, request.revision) = (era, 100, 1);
        let answer = Table::answer(&mut table, terms, &request, at, Some(7));
        let Answer::Renewed(renewed) = answer else { panic!("{answer:?}") };
        assert_eq!(renewed.has.unwrap().partitions.to_string(), assigned);
    }
}
