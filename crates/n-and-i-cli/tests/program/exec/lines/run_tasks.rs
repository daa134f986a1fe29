//! The files that users of Python and Node copy.
//!
//! The programs in `run_tasks/` load their keys from the file `keys`, and print `start` and `stop`
//! with each task's key and token. The key `fails` always raises an error. Until the file `gate`
//! exists, the key `slow` does not end, and the key `hangs` blocks the event loop.

mod scripted;

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::Duration;

use n_and_i::{Config, Key};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, eventually};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{count, example, stop_first_run};
use crate::child::Program;
use crate::exec::timing::{IGNORING_SIGTERM, LONG_INTERVAL, MEDIUM_INTERVAL, vacant_server};
use crate::exec::{shell, start_shell, words};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");
const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/exec/lines/run_tasks");
const LANGUAGES: [&str; 2] =
    [r#"exec python3 "$PROGRAMS/accounts.py""#, r#"exec node "$PROGRAMS/accounts.mjs""#];
const PARTITIONS: i32 = 5;
const OPTIONS: [&str; 3] = ["--socket", "--partitions=5", "-v"];

/// A program's working directory.
struct Files(TempDir);

impl Files {
    fn with_keys(keys: &Value) -> Self {
        let files = Self(TempDir::new().unwrap());
        files.write("keys", keys);
        files
    }

    /// Replaces a file atomically.
    fn write(&self, name: &str, value: &Value) {
        let draft = self.0.path().join("draft");
        fs::write(&draft, value.to_string()).unwrap();
        fs::rename(draft, self.0.path().join(name)).unwrap();
    }

    fn open_gate(&self) {
        self.write("gate", &Value::Null);
    }

    fn run(&self, command: &mut Command, watchdog: Option<u32>) -> Program {
        command.current_dir(&self.0).env("PROGRAMS", PROGRAMS);
        command.env("PYTHONPATH", format!("{EXAMPLES}/python")).env("PYTHONUTF8", "1");
        Program::run(command.env("WATCHDOG", json!(watchdog).to_string()))
    }
}

/// Returns what the program has started and not stopped, by the word at `position` of those lines.
fn running(program: &Program, position: usize) -> BTreeSet<String> {
    let mut running = BTreeSet::new();
    for line in program.stdout() {
        let words: Vec<_> = line.split(' ').collect();
        match words[0] {
            "start" => assert!(running.insert(words[position].to_owned()), "twice: {line}"),
            "stop" => assert!(running.remove(words[position]), "{line}"),
            _ => {}
        }
    }
    running
}

/// Returns a key's text, and its partition in Rust.
fn locate(key: &Value) -> (String, i32) {
    match key.as_str() {
        Some(text) => (text.to_owned(), text.partition_among(PARTITIONS)),
        None => (key.to_string(), key.as_i64().unwrap().partition_among(PARTITIONS)),
    }
}

#[test]
fn the_examples_poll_all_devices_and_shut_down_quietly() {
    for (interpreter, file) in
        [("python3", "python/device_poller.py"), ("node", "node/device-poller.mjs")]
    {
        let server = vacant_server();
        let path = format!("{EXAMPLES}/{file}");
        let rest = [&OPTIONS[..], &["--"], &IGNORING_SIGTERM, &[interpreter, &path]].concat();
        let mut worker = Program::start(&words(&server.url(), LONG_INTERVAL, &rest));
        let devices = || BTreeSet::from_iter(worker.stdout()).len();
        eventually("all devices are polled", || (devices() == 100).then_some(()));
        stop_first_run(&mut worker);
        let log = worker.stderr();
        assert!(log.iter().all(|line| line.contains(" n_and_i")), "only `exec` logs: {log:?}");
        assert_eq!(count(&log, "ignored"), 0, "{log:?}");
    }
}

#[test]
fn the_guide_shows_the_python_example() {
    let source = fs::read_to_string(format!("{EXAMPLES}/python/device_poller.py")).unwrap();
    let (_, program) = source.split_once("\"\"\"\n\n").unwrap();
    assert!(include_str!("../../../../../../docs/guides/other-languages.md").contains(program));
}

#[test]
fn a_program_whose_event_loop_hangs_is_restarted() {
    for language in LANGUAGES {
        let server = vacant_server();
        let files = Files::with_keys(&json!(["hangs"]));
        let worker = files.run(&mut shell(&server, LONG_INTERVAL, &OPTIONS, language), Some(1));
        worker.wait_for_error("program killed, it sent no alive message in time within=1s");
        let has_restarted = || (count(&worker.stdout(), "start hangs") > 1).then_some(());
        eventually("the task starts again", has_restarted);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long run in real time"]
async fn each_key_has_one_owner_beside_a_rust_worker_and_the_released_pollers() {
    let server = RedisServer::start();
    let keys: Vec<_> = (0..100).flat_map(|id| [json!(id), json!(format!("user-{id}"))]).collect();
    let files = Files::with_keys(&json!(keys));
    let copies = LANGUAGES.map(|language| {
        files.run(&mut shell(&server, MEDIUM_INTERVAL, &OPTIONS, language), Some(30))
    });
    let pollers = [example::PYTHON, example::NODE]
        .map(|poller| start_shell(&server, MEDIUM_INTERVAL, &OPTIONS, poller));
    let config =
        Config::new("x", Duration::from_secs(4)).unwrap().with_partitions(PARTITIONS).unwrap();
    let mut group = Group::of(&config);
    let rust = group.join(RedisRegistry::from_client(server.client()), &config);

    eventually("all five work, and each key has exactly one owner", || {
        let lease = group.lease(rust)?;
        let by_key = copies.each_ref().map(|copy| running(copy, 1));
        let by_partition = pollers.each_ref().map(|poller| running(poller, 2));
        let owners = |(key, partition): (String, i32)| {
            by_key.iter().filter(|keys| keys.contains(&key)).count()
                + by_partition.iter().filter(|all| all.contains(&partition.to_string())).count()
                + usize::from(lease.owns_partition(partition))
        };
        let all_work = by_key.iter().chain(&by_partition).all(|tasks| !tasks.is_empty());
        (all_work && keys.iter().map(locate).all(|key| owners(key) == 1)).then_some(())
    });
}
