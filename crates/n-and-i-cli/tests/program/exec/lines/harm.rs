//! Programs that crash on their work: the crashes stay on one worker, and a broken release stalls.

use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use n_and_i_test_support::{RedisServer, eventually, spawn};

use super::count;
use super::deployment::{Deployment, Pod, REPLICAS};
use crate::child::Program;
use crate::exec::timing::{LONG_INTERVAL, MEDIUM_INTERVAL, WIDE_GAP, vacant_server};
use crate::exec::{start_shell, words};

/// At this interval, `minReadySeconds` leaves a new pod ten seconds more than it needs to fail.
const INTERVAL: Duration = Duration::from_secs(2);
const NOT_READY: &str = "worker is not ready";
const ALL: &str = "0 1 2 3 4 5 6 7 8 9 10 11";
const SOCKET: [&str; 2] = ["--partitions=12", "--socket"];

/// The path of the interpreter. `python3` may be a version manager's wrapper, which runs several
/// scripts at each start. Three starts must fit into `minReadySeconds`, even on a busy machine.
static PYTHON: LazyLock<String> = LazyLock::new(|| {
    let script = "import sys; print(sys.executable, end='')";
    let python = spawn(Command::new("python3").args(["-c", script]).stdout(Stdio::piped()));
    let output = python.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
});

/// Returns a script for `--socket` or `--json-lines` that crashes on these partitions.
fn crashes_on(partitions: &str) -> String {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/exec/lines/crashes.py");
    format!("exec {:?} -S {path:?} {partitions}", *PYTHON)
}

fn crashes(worker: &Program) -> usize {
    count(&worker.stderr(), "poisoned")
}

/// Returns whether a new pod has found that its program keeps crashing.
fn has_failing_pod(deployment: &Deployment) -> bool {
    deployment.new.iter().any(|pod| count(&pod.worker.stderr(), NOT_READY) > 0)
}

#[test]
#[ignore = "real fault scenario"]
fn a_partition_that_crashes_its_program_stays_on_one_worker() {
    let (server, script) = (RedisServer::start(), crashes_on("5"));
    let start = || start_shell(&server, MEDIUM_INTERVAL, &SOCKET, &script);
    let workers = [(); 4].map(|()| start());
    // The partition may move while the group forms.
    let owner = eventually("one program keeps crashing", || {
        workers.iter().position(|worker| crashes(worker) >= 4)
    });
    let before = workers.each_ref().map(crashes);
    // The sixth crash is followed by a backoff of 6.4 seconds, which is longer than an
    // interval.
    let after = eventually("the crashes go on", || {
        let counts = workers.each_ref().map(crashes);
        (counts.iter().sum::<usize>() >= before.iter().sum::<usize>() + 3).then_some(counts)
    });
    let has_stayed = (0..4).all(|index| index == owner || after[index] == before[index]);
    assert!(has_stayed, "crashes: {before:?}, then {after:?}");
}

#[test]
#[ignore = "real fault scenario"]
fn the_rollout_of_a_version_that_crashes_on_work_stalls() {
    let mut deployment = Deployment::start(INTERVAL, &SOCKET, &crashes_on(""));
    deployment.roll_out(&crashes_on(ALL));
    deployment.run_until("the new pod fails, or replaces an old one", |deployment| {
        has_failing_pod(deployment) || deployment.old.len() < REPLICAS
    });
    deployment.outlast_min_ready();
    assert_eq!(deployment.old.len(), REPLICAS, "{}", deployment.logs());
    assert!(deployment.old.iter().all(Pod::is_ready));
    assert!(!deployment.new[0].is_ready());
}

#[test]
fn in_every_mode_a_worker_stays_unready_while_its_program_crashes_on_work() {
    let exits = "echo poisoned >&2; exit 1";
    let workers = [
        (LONG_INTERVAL, vacant_server(), &SOCKET[..], crashes_on(ALL).as_str()),
        (LONG_INTERVAL, vacant_server(), &["--partitions=2", "--json-lines"], &crashes_on(ALL)),
        (LONG_INTERVAL, vacant_server(), &["--partitions=2", "--each"], exits),
        (LONG_INTERVAL, vacant_server(), &["--partitions=2"], exits),
        ("1s", RedisServer::start(), &[WIDE_GAP], exits),
    ]
    .map(|(interval, server, mode, script)| {
        let file = server.directory().join("ready");
        let options = [mode, &["-v", "--ready-file", file.to_str().unwrap()]].concat();
        (start_shell(&server, interval, &options, script), file, server)
    });
    for (worker, file, _server) in workers {
        let later = eventually("the program crashes again on a worker that is not ready", || {
            let log = worker.stderr().join("\n");
            let (_, later) = log.split_once(NOT_READY)?;
            later.contains("poisoned").then(|| later.to_owned())
        });
        assert!(!later.contains("worker is ready") && !file.exists(), "{later}");
    }
}

#[test]
#[ignore = "real fault scenario"]
fn with_max_unavailable_1_a_rollout_finishes_although_a_partition_crashes_its_owner() {
    let mut deployment = Deployment::start(INTERVAL, &SOCKET, &crashes_on("5"));
    deployment.run_until("the owner is not ready", |deployment| {
        deployment.old.iter().any(|pod| crashes(&pod.worker) > 3 && !pod.is_ready())
    });
    deployment.max_unavailable = 1;
    deployment.roll_out(&crashes_on("5"));
    for left in (0..REPLICAS).rev() {
        deployment.run_until("an old pod is replaced", |deployment| deployment.old.len() <= left);
    }
}

#[test]
#[ignore = "real fault scenario"]
fn a_failing_worker_becomes_ready_again_only_as_a_standby_without_load_balancing() {
    let (server, directory) = (RedisServer::start(), tempfile::tempdir().unwrap());
    let allow = |user, commands| {
        server.command::<()>(&["ACL", "SETUSER", user, "on", ">secret", "~*", commands]);
    };
    // Each worker is a singleton with a group and a Redis user of its own.
    let start_failing = |name, more: &[&str]| {
        allow(name, "+@all");
        let url = server.url().replace("//", &format!("//{name}:secret@"));
        let file = directory.path().join(name);
        let options = ["--partitions=1", "--prefix", name, "--ready-file", file.to_str().unwrap()];
        let options = [&options, more, &["--", "false"]].concat();
        (Program::start(&words(&url, MEDIUM_INTERVAL, &options)), file)
    };
    let workers = [
        start_failing("standby", &[]),
        start_failing("balancing", &["--load-balancing"]),
        start_failing("cut-off", &[]),
        start_failing("owner", &[]),
    ];
    for (worker, _) in &workers {
        worker.wait_for_error(NOT_READY);
    }

    // During an outage, others take over. The plain standby comes last, so that the other workers
    // have been without work for longer when it becomes ready.
    allow("cut-off", "-@all");
    let _successors =
        [("balancing", &["--load-balancing"][..]), ("standby", &[])].map(|(name, more)| {
            allow(name, "-@all");
            let options = [&["--partitions=1", "--prefix", name], more].concat();
            let successor =
                start_shell(&server, MEDIUM_INTERVAL, &options, "echo started; exec sleep 600");
            successor.wait_for("started");
            allow(name, "+@all");
            successor
        });
    let [(_, standby), others @ ..] = &workers;
    assert!(!standby.exists());
    eventually("the standby is ready", || standby.exists().then_some(()));
    for (worker, file) in others {
        assert!(!file.exists(), "{}: {:?}", file.display(), worker.stderr());
    }
}
