//! In Python, a key is given up only when the threads of its cancelled calls have ended.
//!
//! The tests use the event loop of the module that `EVENT_LOOP` names, or else that of asyncio.
//! `.ci/run` repeats them with uvloop.

use std::thread::sleep;
use std::time::Duration;

use n_and_i::Key;
use n_and_i_test_support::eventually;
use serde_json::{Value, json};

use super::scripted::Owner;
use super::{Files, OPTIONS, PARTITIONS, QUICK_RETRIES, Settings, count};
use crate::exec::shell;
use crate::exec::timing::{MEDIUM_INTERVAL, vacant_server};

const SETTINGS: Settings = Settings { threads: 8, ..QUICK_RETRIES };

fn event_loop() -> String {
    std::env::var("EVENT_LOOP").unwrap_or("asyncio".to_owned())
}

fn python(options: &str) -> String {
    format!("EVENT_LOOP={} exec python3 {options} threads.py", event_loop())
}

/// Starts `threads.py` with one key, and with all partitions.
fn start(key: &str, settings: Settings) -> Owner {
    let owner = Owner::start(&python(""), &json!([key]), settings);
    owner.program.wait_for(&format!("loop of {}", event_loop()));
    owner
}

fn partition(key: &str) -> i32 {
    key.partition_among(PARTITIONS)
}

/// Returns a key for this task in another partition than that of `other`.
fn key_apart(task: &str, other: &str) -> String {
    let mut keys = (0..100).map(|number| format!("{task}-{number}"));
    keys.find(|key| partition(key) != partition(other)).unwrap()
}

/// Takes the key's partition away, and asserts that it is released only after the gate has opened.
fn assert_release_waits_for_the_thread(owner: &mut Owner, key: &str) {
    let (held, idle) = (partition(key), (partition(key) + 1) % PARTITIONS);
    owner.send(&json!({"type": "lost", "partition": held, "id": 1}));
    owner.program.wait_for(&format!("stop {key} "));
    // A busy machine can only hide an early release, and cannot cause one.
    sleep(Duration::from_millis(200));
    owner.send(&json!({"type": "lost", "partition": idle, "id": 2}));
    assert_eq!(owner.next("released")["partition"], idle, "{key}");
    owner.files.open_gate();
    assert_eq!(owner.next("released")["partition"], held, "{key}");
}

#[test]
fn a_partition_is_released_only_when_the_threads_of_cancelled_calls_have_ended() {
    for key in ["in_default_pool", "in_own_pool", "in_child", "in_unawaited_child"] {
        // The repeated cancellations must not end the wait.
        let mut owner = start(key, Settings { cleanup_time: 0.05, ..SETTINGS });
        owner.program.wait_for("thread blocks");
        assert_release_waits_for_the_thread(&mut owner, key);
    }
}

#[test]
fn a_partition_is_released_only_when_a_call_in_a_process_pool_or_a_subclass_has_ended() {
    for key in ["in_process", "in_subclass"] {
        let mut owner = start(key, Settings { cleanup_time: 0.05, ..SETTINGS });
        owner.program.wait_for("thread blocks");
        assert_release_waits_for_the_thread(&mut owner, key);
    }
}

#[test]
fn a_cancelled_call_that_is_queued_in_a_subclass_delays_nothing_and_never_runs() {
    let queued = key_apart("queued_in_subclass", "in_subclass");
    let mut owner = start("in_subclass", SETTINGS);
    owner.program.wait_for("thread blocks");
    owner.files.write("keys", &json!(["in_subclass", queued]));
    owner.program.wait_for("start queued");
    owner.lose(partition(&queued));

    owner.files.open_gate();
    owner.files.write("keys", &json!([key_apart("last_in_subclass", &queued)]));
    owner.program.wait_for("last call runs");
    assert_eq!(count(&owner.program.stdout(), "queued call runs"), 0);
}

#[test]
fn the_default_executor_and_plain_thread_pools_use_the_programs_own_wrapper() {
    let command = format!("WRAPS=1 {}", python(""));
    let owner = Owner::start(&command, &json!(["reads_context"]), SETTINGS);
    for pool in ["default", "own"] {
        let start = format!("{pool} pool sees");
        assert_eq!(owner.program.wait_for(&start), format!("{start} the request"));
    }
}

#[test]
fn a_call_that_has_timed_out_delays_the_release_but_not_the_restart() {
    let mut owner = start("times_out", SETTINGS);
    owner.program.wait_for("thread blocks");
    owner.files.write("timeout", &Value::Null);
    eventually("the task restarts", || (owner.starts("times_out") > 1).then_some(()));
    assert_release_waits_for_the_thread(&mut owner, "times_out");
}

#[test]
fn a_cancelled_call_that_still_waits_for_a_thread_delays_nothing_and_never_runs() {
    let queued = key_apart("queued", "in_default_pool");
    let mut owner = start("in_default_pool", Settings { threads: 1, ..SETTINGS });
    owner.program.wait_for("thread blocks");
    owner.files.write("keys", &json!(["in_default_pool", queued]));
    owner.program.wait_for("start queued");
    owner.lose(partition(&queued));

    // The only thread runs this key's call after the cancelled one.
    let last = key_apart("shares", &queued);
    owner.files.open_gate();
    owner.files.write("keys", &json!([last]));
    owner.program.wait_for("got the result");
    assert_eq!(count(&owner.program.stdout(), "queued call runs"), 0);
}

#[test]
fn a_shielded_call_that_another_key_awaits_is_neither_cancelled_nor_waited_for() {
    let other = key_apart("shares", "shares");
    let mut owner = start("shares", SETTINGS);
    owner.program.wait_for("thread blocks");
    owner.files.write("keys", &json!(["shares", other]));
    owner.program.wait_for(&format!("start {other} "));
    owner.lose(partition("shares"));
    owner.files.open_gate();
    assert_eq!(owner.program.wait_for("got "), "got the result");
    assert_eq!(owner.starts(&other), 1);
}

#[test]
fn a_name_lookup_that_hangs_does_not_delay_the_release() {
    let lookups = if event_loop() == "asyncio" { 3 } else { 1 };
    // In development mode, asyncio looks up names through a function of its own.
    for options in ["", "-X dev"] {
        let mut owner = Owner::start(&python(options), &json!(["looks_up"]), SETTINGS);
        let blocked = || count(&owner.program.stdout(), "thread blocks");
        eventually("the lookups hang", || (blocked() == lookups).then_some(()));
        owner.lose(partition("looks_up"));
    }
}

#[test]
fn a_name_lookup_that_the_program_has_replaced_does_not_delay_the_release() {
    let lookups = if event_loop() == "asyncio" { 4 } else { 2 };
    let mut owner = start("looks_up_ipv4", SETTINGS);
    let blocked = || count(&owner.program.stdout(), "thread blocks");
    eventually("the lookups hang", || (blocked() == lookups).then_some(()));
    owner.send(&json!({"type": "lost", "partition": partition("looks_up_ipv4"), "id": 1}));
    assert_eq!(owner.next("released")["partition"], partition("looks_up_ipv4"));
}

#[test]
fn executors_that_pickle_their_function_keep_working() {
    let owner = start("pickles", SETTINGS);
    owner.program.wait_for("ProcessPoolExecutor returns 7");
    owner.program.wait_for("PicklingPool returns 7");
}

#[test]
fn an_error_in_a_thread_reaches_its_task_and_delays_nothing() {
    let mut owner = start("fails", SETTINGS);
    owner.program.wait_for_error("ValueError: invalid literal for int()");
    owner.lose(partition("fails"));
}

/// Each call locks its device's file for seven seconds, and reports a lock that is already held.
#[test]
#[ignore = "long run in real time"]
fn a_device_that_a_thread_polls_has_one_owner_while_a_second_worker_joins() {
    let server = vacant_server();
    let of_partition = |number| {
        (0..1000).map(|id| format!("polls-{id}")).find(|key| partition(key) == number).unwrap()
    };
    let files = Files::with_keys(&json!((0..PARTITIONS).map(of_partition).collect::<Vec<_>>()));
    let options = [&OPTIONS[..], &["--standby=0", "--time-to-finish=5m"]].concat();
    let workers = [(); 2].map(|()| {
        let mut command = shell(&server, MEDIUM_INTERVAL, &options, &python(""));
        let worker = files.run(&mut command, SETTINGS);
        worker.wait_for("polls '");
        worker
    });
    for worker in workers {
        assert_eq!(count(&worker.stdout(), "two owners"), 0, "{:?}", worker.stdout());
    }
}
