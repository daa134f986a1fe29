//! Reaching the store through routine events: rotated passwords, proxy outages and changes of a
//! cluster.

mod cluster;
mod hang_ups;
mod parameters;
mod postgres;
mod sentinels;

use std::time::Duration;

use n_and_i_core_support::damage::assert_hides_password;
use n_and_i_test_support::{FaultProxy, RedisServer, TestDatabase, eventually};
use rustix::process::{Pid, test_kill_process};

use crate::child::{Program, program};

/// Builds a worker of the group x that prints `working` and the process id of each program that
/// it starts.
fn worker(place: &[&str]) -> std::process::Command {
    let group = ["exec", "-v", "--name=x", "--interval=1s", "--partitions=4", "--address=a:80"];
    let work = ["--", "bash", "-c", "echo working $$; exec sleep 600"];
    program(&[&group[..], place, &work].concat())
}

/// Runs a command on the group x. Returns its exit code and all output.
fn run(command: &str, more: &[&str]) -> (Option<i32>, String) {
    let mut program = Program::start(&[&[command, "--name=x"], more].concat());
    (program.end().code(), [program.stdout(), program.stderr()].concat().join("\n"))
}

/// Waits until `inspect` names the worker as an owner.
fn wait_for_owner(place: &[&str]) {
    eventually("the worker owns a task", || {
        let (_, output) = run("inspect", &[place, &["--owner-of=1"]].concat());
        (output.contains("at a:80") && !output.contains("SILENT")).then_some(())
    });
}

/// Waits until `inspect --list` shows the group x.
fn wait_for_listing(place: &[&str]) {
    eventually("the group is listed", || {
        let mut program = Program::start(&[&["inspect", "--list", "--json"], place].concat());
        program.end();
        let list: serde_json::Value = serde_json::from_str(&program.stdout().join("\n")).ok()?;
        (list["groups"][0]["group"] == "x").then_some(())
    });
}

/// Waits until the worker's latest program has ended. Returns how many it has started.
fn wait_for_pause(worker: &Program) -> usize {
    eventually("the program ends", || {
        let starts = worker.stdout();
        let pid = starts.last()?.strip_prefix("working ")?.parse().ok()?;
        test_kill_process(Pid::from_raw(pid)?).is_err().then_some(starts.len())
    })
}

/// Waits until the worker's program has started more than `count` times.
fn wait_for_restart(worker: &Program, count: usize) {
    eventually("the program starts again", || (worker.stdout().len() > count).then_some(()));
}

/// Returns a proxy whose connections take longer to open than a query of `inspect` may take.
fn slow_proxy(server: u16) -> FaultProxy {
    let proxy = FaultProxy::start(server);
    proxy.delay_new(Duration::from_millis(5200));
    proxy
}

#[test]
#[ignore = "real fault scenario"]
fn inspect_waits_for_a_slow_connection() {
    let server = RedisServer::start();
    let proxy = slow_proxy(server.port());
    let (code, output) = run("inspect", &[&format!("--redis=redis://127.0.0.1:{}", proxy.port())]);
    assert_eq!(code, Some(3), "{output}");
}

#[test]
fn drain_waits_for_a_slow_connection() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    // Longer than a request of `drain` waits for a connection.
    proxy.delay_new(Duration::from_millis(1200));
    let url = format!("--redis=redis://127.0.0.1:{}", proxy.port());
    let (code, output) = run("drain", &["a:80", &url]);
    assert_eq!(code, Some(3), "{output}");
}

#[test]
fn a_worker_runs_on_a_server_that_refuses_ping() {
    let renamed = RedisServer::start_with(&["--rename-command", "PING", ""]);
    let forbidden = RedisServer::start();
    forbidden.command::<String>(&["ACL", "SETUSER", "default", "-ping"]);
    let workers = [&renamed, &forbidden].map(|server| {
        assert!(server.try_command::<String>(&["PING"]).is_err());
        Program::run(&mut worker(&["--redis", &server.url()]))
    });
    for worker in workers {
        worker.wait_for("working");
    }
}

#[test]
fn each_command_names_a_misplaced_password_without_showing_it() {
    let server = RedisServer::start();
    let database = TestDatabase::create();
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path().display();
    for place in [
        // A server that is no sentinel quotes the service's name in its error.
        format!("--redis=redis+sentinel://127.0.0.1:{}/name,password=sesame", server.port()),
        format!("--redis=redis+unix://{directory}/redis.sock&pass=sesame"),
        format!("--postgres={};pwd=sesame", database.url()),
        format!("--postgres=postgres:///db?host={directory};password=sesame"),
    ] {
        let worker = Program::run(&mut worker(&[&place, "-vv"]));
        worker.wait_for_error("misplaced");
        let (_, inspected) = run("inspect", &[&place, "-vvv", "--json"]);
        assert!(inspected.contains("misplaced"), "{inspected}");
        let (_, drained) = run("drain", &[&place, "-vvv", "a"]);
        assert_hides_password(&place, &[worker.stderr().concat(), inspected, drained].concat());
    }
}

#[test]
fn a_password_without_its_colon_gets_that_remedy_and_is_not_shown() {
    let server = RedisServer::start_with(&["--requirepass", "hunter2"]);
    let url = server.url().replace("//", "//hunter2@");
    let mut refused = Program::run(&mut worker(&["--redis", &url]));
    assert_eq!(refused.end().code(), Some(1));
    let error = refused.wait_for_error("a colon is missing");
    assert!(!error.contains("hunter2"), "{error}");
    let (_, drained) = run("drain", &["--redis", &url, "a"]);
    assert!(drained.contains("a colon is missing") && !drained.contains("hunter2"), "{drained}");
}
