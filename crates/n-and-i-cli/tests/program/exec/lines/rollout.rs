//! Rolling updates that stop the old worker only when the new one has created its ready file.

use std::fs;
use std::path::Path;

use n_and_i_core_support::damage::reveals;
use n_and_i_test_support::{Port, eventually};

use super::example::{PYTHON, Pollers, after_file};
use super::stop_first_run;
use crate::child::Program;
use crate::exec::timing::{MEDIUM_INTERVAL, vacant_server};

fn start_pod(pollers: &Pollers, ready: &Path, program: &str) -> Program {
    pollers.start(&["--socket", "--ready-file", ready.to_str().unwrap()], program)
}

#[test]
#[ignore = "real fault scenario"]
fn the_rollout_of_a_broken_release_stalls_and_all_work_is_still_served() {
    let (server, directory) = (vacant_server(), tempfile::tempdir().unwrap());
    server.command::<()>(&["ACL", "SETUSER", "feeds", "on", ">right", "~*", "+@all"]);
    let url = |password| server.url().replace("//", &format!("//feeds:{password}@"));
    let closed = Port::claim();
    let unreachable = format!("redis://127.0.0.1:{}", closed.number());
    let ready = directory.path().join("ready");
    let mut pollers = Pollers::new(["--redis", &url("right")], MEDIUM_INTERVAL);
    let mut old = start_pod(&pollers, &directory.path().join("old"), PYTHON);
    pollers.expect_starts([1; 4]);

    for (url, program, error, code) in [
        (url("right"), "python3 -c 'import no_such_module'", "before it connected", Some(1)),
        (url("hunter2"), PYTHON, "refuses the credentials", Some(1)),
        (unreachable, PYTHON, "Connection refused", None),
    ] {
        // An earlier container of the pod has left the file behind.
        fs::write(&ready, "").unwrap();
        pollers.store[1] = url;
        let mut new = start_pod(&pollers, &ready, program);
        new.wait_for_error(error);
        pollers.wait_for_polls();
        assert!(!ready.exists(), "{:?}", new.stderr());
        match code {
            Some(_) => assert_eq!(new.end().code(), code),
            None => stop_first_run(&mut new),
        }
        assert!(!new.stderr().concat().contains("worker is ready"));
        assert!(!reveals(&new.stderr().concat(), "hunter2"));
    }
    pollers.expect_starts([1; 4]);
    stop_first_run(&mut old);
}

#[test]
#[ignore = "long run in real time"]
fn the_old_worker_keeps_its_partitions_until_a_slow_program_has_connected() {
    let (server, directory) = (vacant_server(), tempfile::tempdir().unwrap());
    let [gate, ready] = ["gate", "ready"].map(|name| directory.path().join(name));
    // The interval keeps the new worker a standby for half a minute.
    let pollers = Pollers::new(["--redis", &server.url()], "20s");
    let mut old = start_pod(&pollers, &directory.path().join("old"), PYTHON);
    pollers.expect_starts([1; 4]);

    let program = format!("sh -c '{}'", after_file(&gate, PYTHON));
    let mut new = start_pod(&pollers, &ready, &program);
    new.wait_for_error("program started");
    pollers.wait_for_polls();
    assert!(!ready.exists());
    assert!(!new.stderr().concat().contains("discover started"));
    assert!(!pollers.log().contains("stop partition"), "{}", pollers.log());

    fs::write(&gate, "").unwrap();
    eventually("the new worker is ready", || ready.exists().then_some(()));
    stop_first_run(&mut old);
    pollers.expect_starts([2; 4]);
    stop_first_run(&mut new);
    // A hand-off to a standby is what the manual's cost of a replacement assumes.
    let errors = new.stderr().join("\n");
    assert!(errors.contains("took-over"), "{errors}");
}
