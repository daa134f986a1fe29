//! Tests of `drain` and `resume`.

use std::time::Duration;

use n_and_i::partitions::{Says, ViewReply, ViewRequest};
use n_and_i::{Config, LeaseStore};
use n_and_i_test_support::{RedisServer, eventually};

use crate::child::Program;
use crate::database::Database;
use crate::inspect::scripted::{Store, Worker};

// The exit codes of `drain` and `resume`.
const SUCCESS: i32 = 0;
const FAILURE: i32 = 1;
const NO_GROUP: i32 = 3;

fn start(url: &str, command: &str, more: &[&str]) -> Program {
    let store = if url.starts_with("postgres:") { "--postgres" } else { "--redis" };
    Program::start(&[&[command, "--name", "x", store, url], more].concat())
}

/// Returns the exit code and all output.
fn finish(mut program: Program) -> (Option<i32>, String) {
    (program.end().code(), [program.stdout(), program.stderr()].concat().join("\n"))
}

#[track_caller]
fn expect_exit(program: Program, code: i32, text: &str) -> String {
    let (found, output) = finish(program);
    assert!(found == Some(code) && output.contains(text), "{found:?}: {output}");
    output
}

fn drains_and_resumes(url: &str) {
    expect_exit(start(url, "drain", &["a:80"]), NO_GROUP, "no group with partitions is named x");
    let script =
        r"trap 'echo has; exit' TERM; echo has ${N_AND_I_PARTITIONS//,/ }; sleep 600 & wait";
    let workers = ["a:80", "b:80"].map(|address| {
        let identity = ["--address", address];
        // A command fails if its worker is evicted, so leases must outlast a stall.
        let rest = ["--interval=5s", "--partitions=4", "--", "bash", "-c", script];
        start(url, "exec", &[&identity[..], &rest].concat())
    });
    let wait_for = |shares: [usize; 2]| {
        let share = |worker: &Program| Some(worker.stdout().last()?.split(' ').count() - 1);
        eventually(&format!("the shares are {shares:?}"), || {
            (workers.each_ref().map(share) == shares.map(Some)).then_some(())
        });
    };
    wait_for([2, 2]);
    expect_exit(start(url, "drain", &["a:80"]), SUCCESS, "have moved");
    wait_for([0, 4]);
    expect_exit(start(url, "drain", &["a:80"]), SUCCESS, "is drained, and had no partitions");
    expect_exit(start(url, "drain", &["b:80"]), FAILURE, "is the last worker");
    expect_exit(start(url, "drain", &["b:80", "--force"]), SUCCESS, "partitions 0-3 have no owner");
    wait_for([0, 0]);
    expect_exit(start(url, "resume", &["a:80"]), SUCCESS, "is in service");
    wait_for([4, 0]);
    expect_exit(start(url, "resume", &["b:80"]), SUCCESS, "is in service");
    wait_for([2, 2]);

    let mut both = ["a:80", "b:80"].map(|address| start(url, "drain", &[address])).map(finish);
    both.sort();
    assert!(both[0].0 == Some(0) && both[1].1.contains("--force"), "{both:?}");
}

#[test]
#[ignore = "long run in real time"]
fn workers_on_redis_drain_and_resume() {
    drains_and_resumes(&RedisServer::start().url());
}

#[test]
#[ignore = "long run in real time"]
fn workers_on_postgres_drain_and_resume() {
    drains_and_resumes(&Database::new().url());
}

#[test]
fn drain_lists_the_workers_for_a_bad_name_and_refuses_the_last_undrained_worker() {
    for store in Store::both() {
        let drain = |worker: &str| start(&store.url(), "drain", &[worker, "--timeout=0s"]);
        let [id, _] = ["a", "b"].map(|name| {
            let mut worker = Worker::new(&store, name, 4);
            worker.ask(Says::Stays, "");
            worker.publish("shared:80");
            worker.request.worker.to_string()
        });
        for (wanted, error) in [
            ("c\x1b", r#"is "c\u{1b}", must"#),
            ("0", "must be"),
            ("shared:80", "several"),
            ("0000", "several"),
        ] {
            let output = expect_exit(drain(wanted), FAILURE, error);
            assert!(output.contains(&format!("{id}  a at shared:80")), "{output}");
        }
        expect_exit(drain(&id), FAILURE, "timed out after 0s: a has not obeyed yet");
        expect_exit(drain("b"), FAILURE, "b is the last worker");
    }
}

#[test]
fn a_drain_that_is_sent_to_a_writable_replica_fails() {
    let store = Store::Redis(RedisServer::start());
    let _members = ["a", "b"].map(|name| member(&store, name));
    let Store::Redis(server) = &store else { unreachable!() };
    server.command::<()>(&["CONFIG", "SET", "replica-read-only", "no"]);
    server.command::<()>(&["REPLICAOF", "127.0.0.1", &server.port().to_string()]);
    let error = "READONLY this server is a replica: connect to its primary";
    let output = expect_exit(start(&store.url(), "drain", &["a", "--timeout=0s"]), FAILURE, error);
    assert!(!output.contains("Retrying"), "{output}");

    // The operator sees the error long before the timeout, and only once.
    let drain = start(&store.url(), "drain", &["a", "--timeout=1h"]);
    drain.wait_for_error(error);
    let calls = server.calls("evalsha");
    eventually("it has retried", || (server.calls("evalsha") > calls + 6).then_some(()));
    assert_eq!(drain.stderr().iter().filter(|line| line.contains(error)).count(), 1);
    server.suspend();
    let is_new = |line: &String| line.contains("Retrying") && !line.contains(error);
    eventually("it prints another error too", || drain.stderr().into_iter().find(is_new));
}

fn member<'a>(store: &'a Store, name: &str) -> Worker<'a> {
    let mut worker = Worker::new(store, name, 4);
    worker.ask(Says::Stays, "");
    worker
}

#[test]
fn drain_keeps_waiting_when_a_worker_is_stalled() {
    let store = Store::postgres();
    let Store::Postgres(database, _) = &store else { unreachable!() };
    let drain = || finish(start(&store.url(), "drain", &["a", "--timeout=0s"])).1;
    let [_, mut other] = ["a", "b"].map(|name| member(&store, name));
    database.execute("UPDATE n_and_i.workers_1 SET asked = 1 WHERE worker_name = 'b'");
    let beside_silent = drain();
    other.ask(Says::Stays, "");
    // As if `a` had only just received the command, four intervals late.
    database.execute("UPDATE n_and_i.groups_1 SET asked = asked + 4 * 3600e6");
    let late = drain();
    assert!(
        beside_silent.contains("0s: a was not sent the command") && late.contains("not obeyed yet"),
        "{beside_silent}\n{late}"
    );
}

#[test]
fn after_data_loss_a_drain_is_sent_again() {
    let store = Store::postgres();
    let Store::Postgres(database, registry) = &store else { unreachable!() };
    let config = Config::new("x", Duration::from_hours(1)).unwrap().with_partitions(4).unwrap();
    let _ = ["a", "b"].map(|name| member(&store, name));
    let drain = start(&store.url(), "drain", &["a"]);
    let wait_for_command = || {
        eventually("the command is stored", || {
            assert_eq!(drain.stderr().pop(), None);
            let reply =
                database.runtime.block_on(registry.execute_view(config.group(), ViewRequest::Read));
            matches!(reply, Ok(ViewReply::View(view)) if view.command_stamp > 0).then_some(())
        });
    };
    wait_for_command();
    store.lose_data();
    let mut worker = member(&store, "a");
    member(&store, "b");
    wait_for_command();
    worker.request.is_drained = true;
    worker.ask(Says::Leaves, "");
    expect_exit(drain, SUCCESS, "is drained");
    expect_exit(start(&store.url(), "resume", &["b"]), SUCCESS, "is in service");
}

#[test]
#[ignore = "long run in real time"]
fn a_drain_at_the_old_location_of_a_move_names_the_move_as_a_cause() {
    let servers = [RedisServer::start(), RedisServer::start()];
    let [old, new] = servers.each_ref().map(RedisServer::url);
    let options = ["--interval=3s", "--partitions=4", "--moved-from", &old, "--", "sleep", "600"];
    let old_worker =
        start(&old, "exec", &["--interval=1s", "--", "sh", "-c", "echo works; exec sleep 600"]);
    old_worker.wait_for("works");
    let worker = start(&new, "exec", &[&["-v"], &options[..]].concat());
    worker.wait_for_error("waits for the old group to end");
    drop(old_worker);
    let id = eventually("the worker guards the old location", || {
        let (_, output) = finish(start(&old, "drain", &["unknown"]));
        let (_, workers) = output.split_once("one of these:")?;
        workers.split_whitespace().next().map(str::to_owned)
    });
    expect_exit(start(&old, "drain", &[&id, "--force"]), FAILURE, "If the group has moved");
}
