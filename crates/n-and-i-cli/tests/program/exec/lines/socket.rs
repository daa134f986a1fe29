//! `--socket`: the start, restarts and bad input.

use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use n_and_i_test_support::{RedisServer, TestDatabase, eventually};
use rustix::process::Signal;

use super::example::{PYTHON, Pollers, after_file};
use super::{count, stop_first_run};
use crate::child::{Program, json};
use crate::exec::faults::worker;
use crate::exec::timing::{LONG_INTERVAL, MEDIUM_INTERVAL, vacant_server};
use crate::exec::{number, send, shell, start_shell};

const SOCKET: [&str; 3] = ["--socket", "--partitions=4", "-v"];
const PRINT_PATH: &str = r#"echo "path $N_AND_I_SOCKET""#;

fn socket_path(worker: &Program) -> PathBuf {
    worker.wait_for("path ").replacen("path ", "", 1).into()
}

#[test]
fn a_program_that_ends_before_it_connects_never_joins() {
    let server = RedisServer::start();
    for (then, code) in [("exit 7", 7), ("exit 0", 0), ("exec sleep 600", 143)] {
        let mut worker = start_shell(&server, "1s", &SOCKET, &format!("{PRINT_PATH}; {then}"));
        let path = socket_path(&worker);
        if code == 143 {
            worker.signal(Signal::TERM);
        }
        assert_eq!(worker.end().code(), Some(code), "{:?}", worker.stderr());
        assert_eq!(worker.stdout().len(), 1);
        assert!(!path.parent().unwrap().exists());
    }
    assert_eq!(server.command::<usize>(&["DBSIZE"]), 0);
}

#[test]
fn the_socket_directory_is_private_and_is_removed_whichever_process_is_killed() {
    let server = RedisServer::start();
    let options = [&SOCKET[..], &["--restart=never"]].concat();
    for target in [worker, Program::pid] {
        let supervisor = start_shell(&server, "1s", &options, &format!("{PRINT_PATH}; sleep 600"));
        let directory = socket_path(&supervisor).parent().unwrap().to_owned();
        assert_eq!(fs::metadata(&directory).unwrap().permissions().mode() & 0o777, 0o700);
        send(target(&supervisor), Signal::KILL);
        eventually("the directory is removed", || (!directory.exists()).then_some(()));
    }
}

#[test]
fn a_removed_socket_directory_is_recreated_when_the_program_restarts() {
    let server = vacant_server();
    let script = format!("{PRINT_PATH}; echo pid $$; exec {PYTHON}");
    let worker = start_shell(&server, LONG_INTERVAL, &SOCKET, &script);
    worker.wait_for_error("program connected");
    let directory = socket_path(&worker).parent().unwrap().to_owned();
    fs::remove_dir_all(&directory).unwrap();
    send(number(&worker.wait_for("pid ").replace("pid ", "")).unwrap(), Signal::KILL);
    wait_for_reconnection(&worker);
    assert_eq!(fs::metadata(&directory).unwrap().permissions().mode() & 0o777, 0o700);
}

#[test]
fn a_child_that_reads_stdin_gets_execs_stdin_and_consumes_no_partition_message() {
    let server = vacant_server();
    let (reader, mut writer) = io::pipe().unwrap();
    let script = format!("cat <&0 & exec {PYTHON}");
    let worker = Program::run(shell(&server, LONG_INTERVAL, &SOCKET, &script).stdin(reader));
    for partition in 0..4 {
        worker.wait_for(&format!("start partition {partition}"));
    }
    writeln!(writer, r#"{{"type":"load","partition":0,"amount":1}}"#).unwrap();
    worker.wait_for(r#"{"type":"load","partition":0,"amount":1}"#);
}

#[test]
fn a_second_connection_is_refused_and_work_goes_on() {
    let server = vacant_server();
    let script = format!("trap '' TERM; {PRINT_PATH}; exec {PYTHON}");
    let mut worker = start_shell(&server, LONG_INTERVAL, &SOCKET, &script);
    let path = socket_path(&worker);
    worker.wait_for("poll device 0");
    let mut reply = String::new();
    UnixStream::connect(&path).unwrap().read_to_string(&mut reply).unwrap();
    let reply = json(&reply);
    assert_eq!(reply["type"], "error");
    let expected = format!("{} takes one connection", path.display());
    assert!(reply["message"].as_str().unwrap().starts_with(&expected), "{reply}");
    worker.wait_for_error("second connection refused");
    let polls = || count(&worker.stdout(), "poll device 0");
    let before = polls();
    eventually("work goes on", || (polls() > before).then_some(()));
    stop_first_run(&mut worker);
}

#[test]
fn a_bad_temporary_directory_is_named_with_the_remedy() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let long = directory.path().join("x".repeat(100));
    fs::create_dir(&long).unwrap();
    for (path, remedy) in [
        (&long, "must be at most 107: set TMPDIR to a shorter directory"),
        (&directory.path().join("missing"), "set TMPDIR to a writable directory"),
    ] {
        let mut worker = Program::run(shell(&server, "1s", &SOCKET, "echo").env("TMPDIR", path));
        assert_eq!(worker.end().code(), Some(1));
        assert!(worker.wait_for_error(remedy).contains(path.to_str().unwrap()));
        assert!(worker.stdout().is_empty());
    }
    assert_eq!(fs::read_dir(long).unwrap().count(), 0);
}

#[test]
fn a_database_that_refuses_the_worker_stops_the_connected_program() {
    let database = TestDatabase::create();
    let url = database.url().replace(database.name(), "missing");
    let pollers = Pollers::new(["--postgres", &url], "1s");
    let mut worker = pollers.start(&["--socket"], PYTHON);
    assert_eq!(worker.end().code(), Some(1));
    worker.wait_for_error("database \"missing\" does not exist");
}

/// Kills the program, whose next run waits for the file.
fn crash(pid_file: &Path, gate: &Path) {
    fs::remove_file(gate).unwrap();
    send(number(fs::read_to_string(pid_file).unwrap().trim()).unwrap(), Signal::KILL);
}

fn wait_for_reconnection(worker: &Program) {
    eventually("it reconnects", || {
        (count(&worker.stderr(), "program connected") > 1).then_some(())
    });
}

#[test]
#[ignore = "real fault scenario"]
fn other_workers_serve_the_partitions_until_a_crashed_program_has_connected_again() {
    let (server, directory) = (vacant_server(), tempfile::tempdir().unwrap());
    let [gate, pid_file] = ["gate", "pid"].map(|name| directory.path().join(name));
    let pollers = Pollers::new(["--redis", &server.url()], MEDIUM_INTERVAL);
    let program = format!("sh -c 'echo $$ >{}; {}'", pid_file.display(), after_file(&gate, PYTHON));
    fs::write(&gate, "").unwrap();
    let first = pollers.start(&["--socket"], &program);
    pollers.wait_for_starts([1; 4]);

    // The last worker cannot drain, so the drain must follow the arrival of another.
    crash(&pid_file, &gate);
    first.wait_for_error("program ended, to be started again");
    let before = pollers.starts();
    let mut second = pollers.start(&["--socket"], PYTHON);
    pollers.wait_for_starts(before.map(|starts| starts + 1));
    first.wait_for_error("worker drains until its program has connected again");

    fs::write(&gate, "").unwrap();
    wait_for_reconnection(&first);
    second.signal(Signal::TERM);
    second.end();
    pollers.wait_for_polls();
}

#[test]
#[ignore = "long run in real time"]
fn two_exits_with_code_0_do_not_delay_the_handover_as_two_crashes_do() {
    let (server, directory) = (vacant_server(), tempfile::tempdir().unwrap());
    // Two runs exit at their first partition, and the third never connects.
    let script = format!(
        "cd {:?}; echo >>runs; run=$(wc -l <runs); echo run $run; [ $run -le 2 ] || exec sleep 600
        exec python3 -S -c 'import os, socket; s = socket.socket(socket.AF_UNIX); \
        s.connect(os.environ[\"N_AND_I_SOCKET\"]); s.recv(1); os._exit(0)'",
        directory.path()
    );
    let first = start_shell(&server, "1s", &SOCKET, &script);
    first.wait_for("run 3");
    let away_since = Instant::now();
    let second = start_shell(&server, "1s", &SOCKET, &format!("exec {PYTHON}"));
    first.wait_for_error("worker drains until its program has connected again");
    // After two crashes, the worker would have waited for 90 seconds.
    assert!(away_since.elapsed() < Duration::from_mins(1), "{:?}", first.stderr());
    for partition in 0..4 {
        second.wait_for(&format!("start partition {partition}"));
    }
}

#[test]
#[ignore = "real fault scenario"]
fn a_worker_drained_by_an_operator_stays_drained_after_its_program_restarts_slowly() {
    let (server, directory) = (vacant_server(), tempfile::tempdir().unwrap());
    let [gate, pid_file] = ["gate", "pid"].map(|name| directory.path().join(name));
    fs::write(&gate, "").unwrap();
    let script = format!("echo $$ >{}; {}", pid_file.display(), after_file(&gate, PYTHON));
    let options = [&SOCKET[..], &["--address=first:80"]].concat();
    let first = start_shell(&server, MEDIUM_INTERVAL, &options, &script);
    first.wait_for("start partition");
    let second = start_shell(&server, MEDIUM_INTERVAL, &SOCKET, &format!("exec {PYTHON}"));
    second.wait_for("start partition");
    let mut drain = Program::start(&["drain", "first:80", "--name=x", "--redis", &server.url()]);
    assert!(drain.end().success(), "{:?}", drain.stderr());

    // The first sleep outlasts the wait for an automatic drain. In the second, a resumed worker
    // would gain partitions.
    crash(&pid_file, &gate);
    first.wait_for_error("program ended, to be started again");
    std::thread::sleep(Duration::from_secs(6));
    let starts = count(&first.stdout(), "start partition");
    fs::write(&gate, "").unwrap();
    wait_for_reconnection(&first);
    std::thread::sleep(Duration::from_secs(6));
    assert_eq!(count(&first.stdout(), "start partition"), starts);
}
