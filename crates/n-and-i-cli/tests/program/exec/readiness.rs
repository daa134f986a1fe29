//! `--ready-file`, and the check of the credentials at the start.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use n_and_i_core_support::damage::reveals;
use n_and_i_test_support::{Port, RedisServer, eventually};
use rustix::process::Signal;

use super::{start_shell, words};
use crate::child::Program;
use crate::exec::timing::{LONG_INTERVAL, MEDIUM_INTERVAL, vacant_server};

const WORKS: [&str; 4] = ["--", "sh", "-c", "echo started; exec sleep 600"];

fn start(url: &str, interval: &str, more: &[&str], ready: &Path) -> Program {
    let options = [more, &["--ready-file", ready.to_str().unwrap()], &WORKS].concat();
    Program::start(&words(url, interval, &options))
}

fn wait_until_ready(ready: &Path) {
    eventually("the worker is ready", || ready.exists().then_some(()));
}

#[test]
fn a_worker_is_ready_from_its_first_contact_until_it_exits() {
    let (mut server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    server.kill();
    let modes =
        [&[][..], &["--partitions=2", "--prefix=a"], &["--partitions=2", "--each", "--prefix=b"]];
    let workers = modes.map(|mode| {
        let ready = directory.path().join(mode.len().to_string());
        fs::write(&ready, "").unwrap();
        let worker = start(&server.url(), "1s", mode, &ready);
        worker.wait_for_error("Connection refused");
        assert!(!ready.exists());
        (worker, ready)
    });
    server.restart();
    for (worker, ready) in &workers {
        wait_until_ready(ready);
        worker.wait_for("started");
    }
    server.kill();
    for (mut worker, ready) in workers {
        worker.wait_for_error("lease expired");
        assert!(ready.exists());
        worker.signal(Signal::TERM);
        worker.end();
        assert!(!ready.exists());
    }
}

#[test]
#[ignore = "long run in real time"]
fn a_worker_is_ready_while_it_waits_for_incompatible_old_workers_to_leave() {
    let (directory, closed) = (tempfile::tempdir().unwrap(), Port::claim());
    let [by_pairs, by_partitions, empty] = [(); 3].map(|()| RedisServer::start());
    let old = [(&by_pairs, &[][..]), (&by_partitions, &["--partitions=2"])]
        .map(|(server, mode)| start_shell(server, "2s", mode, WORKS[3]));
    for worker in &old {
        worker.wait_for("started");
    }

    // Only the old store answers this worker.
    let moved = ["--partitions=2", "--moved-from", &by_partitions.url()];
    let renamed = ["exec", "-v", "--name=y", "--interval=2s", "--moved-from-name=x"];
    let never = directory.path().join("never");
    let place = format!("--redis=redis://127.0.0.1:{}", closed.number());
    let file = ["--ready-file", never.to_str().unwrap(), &place];
    let lost = Program::start(&[&renamed[..], &moved, &file, &WORKS].concat());
    lost.wait_for_error("Connection refused");

    for (case, (server, interval, options)) in [
        (&by_pairs, "1h", &[][..]),
        (&by_pairs, "2s", &["--partitions=2"]),
        (&by_partitions, "2s", &[]),
        (&by_partitions, "2s", &["--partitions=3"]),
        (&by_partitions, "3s", &["--partitions=2"]),
        (&empty, "2s", &moved),
    ]
    .into_iter()
    .enumerate()
    {
        let ready = directory.path().join(case.to_string());
        let _new = start(&server.url(), interval, options, &ready);
        wait_until_ready(&ready);
    }
    assert!(!never.exists());
}

#[test]
#[ignore = "long run in real time"]
fn during_a_store_migration_a_worker_is_ready_only_if_the_new_store_accepts_writes() {
    let ([old, new], directory) =
        ([(); 2].map(|()| RedisServer::start()), tempfile::tempdir().unwrap());
    let running = start_shell(&old, "1s", &[], WORKS[3]);
    running.wait_for("started");
    new.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    let ready = directory.path().join("ready");
    let moved = start(&new.url(), "1s", &["--moved-from", &old.url()], &ready);
    eventually("the new store has refused several registrations", || {
        (moved.stderr().iter().filter(|line| line.contains("OOM")).count() > 2).then_some(())
    });
    assert!(!ready.exists());
    new.command::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
    wait_until_ready(&ready);
}

#[test]
fn a_worker_is_not_ready_while_its_program_is_disconnected() {
    let (mut server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    server.kill();
    let (ready, ran) = (directory.path().join("ready"), directory.path().join("ran"));
    let connect = r#"python3 -c 'import os, socket, sys, time
own = socket.socket(socket.AF_UNIX); own.connect(os.environ["N_AND_I_SOCKET"])
while not os.path.exists(sys.argv[1]): time.sleep(0.05)'"#;
    let script = format!("[ -e {ran:?} ] && echo away && exec sleep 600; {connect} {ran:?}");
    let options = ["-vvv", "--socket", "--partitions=2", "--ready-file", ready.to_str().unwrap()];
    let worker = start_shell(&server, "1s", &options, &script);
    worker.wait_for_error("discover started");
    fs::write(&ran, "").unwrap();
    worker.wait_for("away");
    server.restart();
    worker.wait_for_error("tasks changed");
    assert!(!ready.exists());
}

#[test]
fn wrong_credentials_end_exec_at_the_start() {
    let (open, locked) = (RedisServer::start(), RedisServer::start());
    locked.command::<()>(&["CONFIG", "SET", "requirepass", "right"]);
    let wrong = |server: &RedisServer| server.url().replace("//", "//:hunter2@");
    for (url, options) in [
        (wrong(&locked), &[][..]),
        (wrong(&locked), &["--partitions=2", "--each"]),
        (wrong(&locked), &["--partitions=2", "--socket"]),
        (locked.url(), &["--partitions=2", "--json-lines"]),
        (wrong(&open), &["--partitions=2"]),
        (open.url(), &["--moved-from", &wrong(&locked)]),
    ] {
        let mut worker = Program::start(&words(&url, "1s", &[options, &WORKS].concat()));
        assert_eq!(worker.end().code(), Some(1), "{url} {options:?}");
        worker.wait_for_error("refuses the credentials");
        assert!(!reveals(&worker.stderr().concat(), "hunter2"), "{:?}", worker.stderr());
    }
}

/// Such a worker cannot renew, so only the check of its credentials shows that they are right.
#[test]
fn a_worker_that_waits_for_incompatible_workers_is_ready_on_a_server_that_refuses_ping() {
    let renamed = RedisServer::start_with(&["--rename-command", "PING", ""]);
    let forbidden = RedisServer::start();
    forbidden.command::<()>(&["ACL", "SETUSER", "default", "-ping"]);
    for server in [renamed, forbidden] {
        let directory = tempfile::tempdir().unwrap();
        let _workers = ["--partitions=2", "--partitions=3"].map(|option| {
            let ready = directory.path().join(option);
            let worker = start(&server.url(), LONG_INTERVAL, &[option], &ready);
            wait_until_ready(&ready);
            worker
        });
    }
}

#[test]
fn a_server_with_too_many_clients_is_waited_for() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let mut only = server.client().get_connection().unwrap();
    let mut set = |name, value| redis::cmd("CONFIG").arg(&["SET", name, value]).exec(&mut only);
    set("requirepass", "right").unwrap();
    set("maxclients", "1").unwrap();
    let ready = directory.path().join("ready");
    let worker = start(&server.url().replace("//", "//:right@"), "1s", &["--partitions=2"], &ready);
    worker.wait_for_error("registration failed");
    set("maxclients", "100").unwrap();
    wait_until_ready(&ready);
}

#[test]
fn a_ready_file_that_cannot_be_created_is_an_error_at_the_start() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    fs::create_dir(directory.path().join("directory")).unwrap();
    for name in ["missing/ready", "directory", "ready/"] {
        let path = directory.path().join(name);
        let mut worker = start(&server.url(), "1s", &[], &path);
        assert_eq!(worker.end().code(), Some(1));
        let error = worker.wait_for_error("must be a file in a writable directory");
        assert!(error.contains(path.to_str().unwrap()), "{error}");
    }
    assert_eq!(server.command::<usize>(&["DBSIZE"]), 0);
}

#[test]
fn a_worker_is_not_ready_from_its_third_crash_until_its_program_succeeds() {
    let (server, directory) = (vacant_server(), tempfile::tempdir().unwrap());
    let ready = directory.path().join("ready");
    // Each run waits for the file of its number, and exits with the code in it.
    let script = format!(
        "cd {:?}; echo >>runs; run=$(wc -l <runs); echo run $run
        until [ -s $run ]; do sleep 0.05; done; exit $(cat $run)",
        directory.path()
    );
    let options = ["--partitions=2", "--ready-file", ready.to_str().unwrap()];
    let worker = start_shell(&server, LONG_INTERVAL, &options, &script);
    let end_run = |run: u32, code: &str| {
        worker.wait_for(&format!("run {run}"));
        fs::write(directory.path().join(run.to_string()), code).unwrap();
    };
    wait_until_ready(&ready);
    end_run(1, "1");
    end_run(2, "1");
    worker.wait_for("run 3");
    assert!(ready.exists());
    end_run(3, "1");
    worker.wait_for_error("worker is not ready, its program keeps crashing");
    worker.wait_for("run 4");
    assert!(!ready.exists());
    end_run(4, "0");
    wait_until_ready(&ready);
}

#[test]
fn a_worker_whose_script_has_windows_line_endings_is_ready_until_it_gets_work() {
    let page = include_str!("../../../../../docs/operations/kubernetes.md");
    assert!(page.contains("Windows line endings, the pod is ready until it gets work"));

    let (server, directory) = (vacant_server(), tempfile::tempdir().unwrap());
    let (ready, script) = (directory.path().join("ready"), directory.path().join("script"));
    fs::write(&script, "#!/bin/sh\r\nsleep 600\r\n").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    let old = start_shell(&server, MEDIUM_INTERVAL, &["--partitions=1"], WORKS[3]);
    old.wait_for("started");

    let options =
        ["--partitions=1", "--ready-file", ready.to_str().unwrap(), "--", script.to_str().unwrap()];
    let mut new = Program::start(&words(&server.url(), MEDIUM_INTERVAL, &options));
    wait_until_ready(&ready);

    old.signal(Signal::TERM);
    assert_eq!(new.end().code(), Some(127));
    new.wait_for_error("does not start");
    assert!(!ready.exists());
}
