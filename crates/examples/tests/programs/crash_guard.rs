//! The example `crash-guard`, with processes that really die.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::UNIX_EPOCH;

use n_and_i_test_support::{Process, RedisServer, eventually, example};
use rustix::process::Signal;
use tempfile::TempDir;

const ALL_TASKS: [i64; 8] = [0, 1, 2, 3, 4, 5, 6, 7];
const ALL_BUT_TASK_3: [i64; 7] = [0, 1, 2, 4, 5, 6, 7];
const ABORT: (&str, &str) = ("ABORTING_TASK", "3");
const PANIC: (&str, &str) = ("PANICKING_TASK", "3");
const BLAME: &str = "the previous process died in this task";

/// What outlasts the processes of one worker.
struct Pod {
    directory: TempDir,
    redis_url: String,
}

impl Pod {
    fn new(redis: &RedisServer) -> Self {
        Self { directory: tempfile::tempdir().unwrap(), redis_url: redis.url() }
    }

    /// Starts the example with core dumps turned off.
    fn start(&self, fault: Option<(&str, &str)>) -> Process {
        self.start_after("ulimit -c 0", fault)
    }

    /// Starts the example after the shell command `setup`.
    fn start_after(&self, setup: &str, fault: Option<(&str, &str)>) -> Process {
        let mut command = Command::new("sh");
        command.args(["-c", &format!(r#"{setup} && exec "$0""#)]).arg(example("crash-guard"));
        command.current_dir(&self.directory).env("GUARD_DIRECTORY", self.directory.path());
        command.env("REDIS_URL", &self.redis_url).env("NO_COLOR", "1").envs(fault);
        Process::start(&mut command)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Whether the guard marks no task as being polled.
    fn is_idle(&self) -> bool {
        let slots = fs::read(self.file("running")).unwrap();
        slots.chunks(1024).all(|slot| slot[0] == 0)
    }
}

fn has_served(process: &Process, task: i64) -> bool {
    process.says(&format!("serves task {task}"))
}

fn wait_until_served(process: &Process, tasks: &[i64]) {
    eventually("the tasks are served", || {
        tasks.iter().all(|&task| has_served(process, task)).then_some(())
    });
}

fn unix_time() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

#[test]
#[ignore = "real fault scenario"]
fn a_task_that_aborts_is_held_back_and_named_while_the_others_are_served() {
    let redis = RedisServer::start();
    let pods = [Pod::new(&redis), Pod::new(&redis)];
    let mut workers = pods.each_ref().map(|pod| pod.start(Some(ABORT)));
    let mut deaths = [0, 0];

    let owner = eventually("one task is held back, and the others are served", || {
        for (index, worker) in workers.iter_mut().enumerate() {
            if worker.says("aborts in task 3") {
                assert_eq!(worker.end().signal(), Some(Signal::ABORT.as_raw()));
                deaths[index] += 1;
                assert!(deaths[index] <= 2, "a worker learns from two deaths");
                *worker = pods[index].start(Some(ABORT));
            }
        }
        let owner = workers.iter().position(|worker| worker.says("held back"))?;
        let is_served = |task| workers.iter().any(|worker| has_served(worker, task));
        ALL_BUT_TASK_3.into_iter().all(is_served).then_some(owner)
    });

    assert_eq!(deaths[owner], 2, "one death may be chance");
    assert!(workers[owner].says(BLAME));
    for line in workers.iter().flat_map(Process::lines) {
        if line.contains(BLAME) || line.contains("task failed") {
            assert!(line.contains("key=3"), "{line}");
        }
    }
    workers[owner].signal(Signal::TERM);
    assert!(workers[owner].end().success());
}

#[test]
#[ignore = "real fault scenario"]
fn panics_and_kills_between_polls_hold_nobody_back() {
    let redis = RedisServer::start();
    let pod = Pod::new(&redis);
    for _ in 0..2 {
        let mut worker = pod.start(Some(PANIC));
        wait_until_served(&worker, &ALL_BUT_TASK_3);
        eventually("a task panics", || worker.says("panics in task 3").then_some(()));
        eventually("no task is being polled", || pod.is_idle().then_some(()));
        worker.signal(Signal::KILL);
        worker.end();
    }

    let worker = pod.start(None);
    wait_until_served(&worker, &ALL_TASKS);
    assert!(!worker.says("held back"));
}

#[test]
#[ignore = "waits in real time"]
fn a_hold_expires_without_a_restart() {
    let redis = RedisServer::start();
    let pod = Pod::new(&redis);
    let expiry = unix_time() + 5;
    let deaths = [(expiry - 3600, "3"), (unix_time(), "3")];
    fs::write(pod.file("deaths"), serde_json::to_vec(&deaths).unwrap()).unwrap();

    let worker = pod.start(None);
    wait_until_served(&worker, &ALL_TASKS);
    assert!(unix_time() >= expiry, "the hold lasts until the earlier death is an hour old");
}

#[test]
fn damaged_files_do_not_stop_a_start() {
    let redis = RedisServer::start();
    let pod = Pod::new(&redis);
    fs::write(pod.file("deaths"), r#"[[17,"3"#).unwrap();
    fs::write(pod.file("running"), [0xff; 1500]).unwrap();

    let worker = pod.start(None);
    wait_until_served(&worker, &ALL_TASKS);
    assert!(!worker.says(BLAME));
}

#[test]
fn a_full_disk_neither_stops_a_start_nor_erases_a_hold() {
    let redis = RedisServer::start();
    let pod = Pod::new(&redis);
    let deaths = serde_json::to_vec(&vec![(unix_time(), "3"); 20_000]).unwrap();
    fs::write(pod.file("deaths"), &deaths).unwrap();

    // This limit on the size of files leaves room for the log, but not for the deaths.
    let worker = pod.start_after("trap '' XFSZ && ulimit -f 200", None);
    wait_until_served(&worker, &ALL_BUT_TASK_3);
    eventually("a task is held back", || worker.says("held back").then_some(()));
    assert_eq!(fs::read(pod.file("deaths")).unwrap(), deaths);
}
