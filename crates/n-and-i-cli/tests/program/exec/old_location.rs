//! How a worker is told where its group was.

use std::process::Stdio;

use n_and_i_core_support::damage::reveals;
use n_and_i_test_support::{FaultProxy, RedisServer, TestDatabase, eventually};
use rustix::process::Signal;

use super::{shell, start_shell};
use crate::child::{Program, json, program};

const VARIABLE: &str = "N_AND_I_MOVED_FROM_URL";
const WORKS: &str = "echo started; exec sleep 600";

#[test]
fn a_url_from_the_environment_reaches_neither_the_program_nor_the_output() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    let old_worker = start_shell(&old, "1s", &["--partitions=1"], WORKS);
    old_worker.wait_for("started");
    old.command::<()>(&["CONFIG", "SET", "requirepass", "hunter2"]);
    let url = old.url().replace("://", "://:hunter2@");
    let options = ["-vvv", "--each", "--partitions=1", "--restart=never"];
    let mut worker =
        Program::run(shell(&new, "1s", &options, "env | grep N_AND_I").env(VARIABLE, &url));
    worker.wait_for_error("waits for the old group to end");
    drop(old_worker);
    let mut help = Program::run(program(&["exec", "--help"]).env(VARIABLE, &url));
    for (process, expected) in [(&mut worker, "old group has ended"), (&mut help, VARIABLE)] {
        assert!(process.end().success());
        let output = [process.stdout(), process.stderr()].concat().join("\n");
        assert!(output.contains(expected) && !reveals(&output, "hunter2"), "{output}");
    }
}

#[test]
fn an_empty_moved_from_url_variable_is_a_usage_error() {
    let server = RedisServer::start();
    let mut worker = Program::run(shell(&server, "1s", &[], "true").env(VARIABLE, ""));
    assert_eq!(worker.end().code(), Some(2));
    worker.wait_for_error(VARIABLE);
}

#[test]
fn a_moved_from_url_that_reaches_the_same_server_does_not_block_the_worker() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let alias = format!("redis://127.0.0.1:{}", proxy.port());
    let workers = ["--partitions=4", "--prefix=pairs:"].map(|sharing| {
        let old = start_shell(&server, "1s", &[sharing], WORKS);
        old.wait_for("started");
        (old, start_shell(&server, "1s", &[sharing, "--moved-from", &alias], WORKS))
    });
    for (_old, worker) in workers {
        worker.wait_for_error("group has not moved");
        worker.wait_for("started");
    }
}

/// Returns when another session of the database has last begun a query.
fn latest_query(database: &TestDatabase) -> String {
    const QUERY: &str = "SELECT max(query_start) FROM pg_stat_activity
        WHERE datname = current_database() AND backend_type = 'client backend'
            AND application_name <> 'psql'";
    let output =
        database.client("psql").args(["-Atc", QUERY]).stdout(Stdio::piped()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_worker_waits_unready_and_stores_nothing_if_the_old_store_has_no_such_group() {
    let (server, database) = (RedisServer::start(), TestDatabase::create());
    let directory = tempfile::tempdir().unwrap();
    let ready = directory.path().join("ready");
    // Each of these returns another value after each search.
    let in_redis = || server.calls("evalsha").to_string();
    let in_postgres = || latest_query(&database);
    let stores: [(_, &dyn Fn() -> String); 2] =
        [(server.url(), &in_redis), (database.url(), &in_postgres)];
    for (url, latest_search) in stores {
        for sharing in ["--partitions=4", "--prefix=pairs:"] {
            let old = ["--moved-from", &url, "--moved-from-name=y", "--moved-from-prefix=a:"];
            let new = RedisServer::start();
            let options =
                [&old[..], &[sharing, "-v", "--ready-file", ready.to_str().unwrap()]].concat();
            let worker = start_shell(&new, "1s", &options, WORKS);
            let error = worker.wait_for_error("finds no group");
            assert!(error.contains("a:") && error.contains("--moved-from-prefix"), "{error}");
            for _ in 0..2 {
                let before = latest_search();
                eventually("it searches again", || (latest_search() != before).then_some(()));
            }
            assert!(!ready.exists() && worker.stdout().is_empty());
            assert_eq!([&server, &new].map(|redis| redis.command::<u64>(&["DBSIZE"])), [0, 0]);
        }
    }
}

#[test]
fn a_second_attempt_with_a_wrong_old_prefix_or_server_waits() {
    let [old, wrong, new] = [(); 3].map(|()| RedisServer::start());
    let directory = tempfile::tempdir().unwrap();
    let ready = directory.path().join("ready");
    let old_worker = start_shell(&old, "1s", &["--partitions=1", "--prefix=prod:"], WORKS);
    old_worker.wait_for("started");
    let attempt = |server: &RedisServer, prefix| {
        let moved = ["--moved-from", &server.url(), "--moved-from-prefix", prefix];
        let options = ["--partitions=1", "--ready-file", ready.to_str().unwrap()];
        start_shell(&new, "1s", &[&moved[..], &options].concat(), WORKS)
    };
    let mut first = attempt(&old, "prod:");
    eventually("the first attempt is ready", || ready.exists().then_some(()));
    first.signal(Signal::TERM);
    first.end();

    for (server, prefix) in [(&old, "test:"), (&wrong, "prod:")] {
        let second = attempt(server, prefix);
        second.wait_for_error("finds no group");
        assert!(!ready.exists() && second.stdout().is_empty());
    }
}

#[test]
fn the_records_of_a_move_are_not_listed_as_groups() {
    let (old, new, database) = (RedisServer::start(), RedisServer::start(), TestDatabase::create());
    let old_worker = start_shell(&old, "1s", &["--partitions=4"], WORKS);
    old_worker.wait_for("started");
    let places = [["--redis", &new.url()], ["--postgres", &database.url()]]
        .map(|place| place.map(str::to_owned));
    let _workers = places.each_ref().map(|[option, url]| {
        let group = ["exec", "-v", "--name=x", "--interval=1s", "--partitions=4", option, url];
        let worker =
            Program::start(&[&group[..], &["--moved-from", &old.url(), "--", "true"]].concat());
        worker.wait_for_error("waits for the old group to end");
        worker
    });
    for [option, url] in places.iter().chain([&["--redis".to_owned(), old.url()]]) {
        let mut list = Program::start(&["inspect", "--list", "--json", option, url]);
        list.end();
        let listed = json(&list.stdout()[0]);
        assert!(
            listed["groups"].as_array().unwrap().iter().all(|group| group["group"] == "x"),
            "{listed}"
        );
    }
}
