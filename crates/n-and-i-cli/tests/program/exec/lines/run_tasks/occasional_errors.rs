//! The tasks that survive occasional errors, from the manual and the Node example, under the real
//! `exec` and `inspect`.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use n_and_i_test_support::{RedisServer, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Files, OPTIONS, Settings, USUAL};
use crate::child::{Program, program};
use crate::exec::lines::count;
use crate::exec::shell;

const PAGE: &str = include_str!("../../../../../../../docs/partitions/other-languages.md");
const NODE_EXAMPLE: &str = include_str!("../../../../../../examples/node/occasional-errors.mjs");

/// A program, in which `TASK` stands for the function that users copy.
struct Language {
    task: fn() -> &'static str,
    file: &'static str,
    command: &'static str,
    source: &'static str,
}

/// In both programs, `read` obeys the files `hangs` and `dead`. Without them, it fails in two of three
/// calls, but not in the first. The line `start` marks each run of the task.
const LANGUAGES: [Language; 2] = [
    Language {
        task: python_task,
        file: "poller.py",
        command: "exec python3 poller.py",
        source: r#"
import asyncio, itertools, os
from run_tasks import run_tasks

calls = itertools.count()

async def read(device):
    if os.path.exists("hangs"):
        print("hanging", flush=True)
        await asyncio.sleep(600)
    if os.path.exists("dead") or next(calls) % 3 > 0:
        raise OSError("no answer")
    print("success", flush=True)

TASK
async def run(device, token):
    print("start", flush=True)
    await poll(device, token)

asyncio.run(run_tasks(lambda: [0], run))
"#,
    },
    Language {
        task: node_task,
        file: "poller.mjs",
        command: "exec node poller.mjs",
        source: r#"
import { existsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { runTasks } from "./run-tasks.mjs";

let calls = 0;

async function read(device, signal) {
  if (existsSync("hangs")) {
    console.log("hanging");
    // Some clients report a cancellation with an error of their own.
    await sleep(600_000, null, { signal }).catch(() => Promise.reject(new Error("cancelled")));
  }
  if (existsSync("dead") || calls++ % 3 > 0) throw new Error("no answer");
  console.log("success");
}

TASK
await runTasks(() => [0], (device, context) => {
  console.log("start");
  return poll(device, context);
});
"#,
    },
];

fn python_task() -> &'static str {
    let (_, section) = PAGE.split_once("### Occasional errors").unwrap();
    let (_, code) = section.split_once("```python\n").unwrap();
    code.split_once("```").unwrap().0
}

fn node_task() -> &'static str {
    let start = NODE_EXAMPLE.find("async function poll").unwrap();
    NODE_EXAMPLE[start..].split_once("await runTasks").unwrap().0
}

struct Poller {
    worker: Program,
    files: Files,
    server: RedisServer,
}

impl Poller {
    fn start(language: &Language) -> Self {
        let files = Files::with_keys(&json!([]));
        let source = language.source.replace("TASK", (language.task)());
        fs::write(files.0.path().join(language.file), source).unwrap();

        // A task counts as failing after a few failures. Without this, they would take a minute.
        let constants = &[("FIRST_BACKOFF", 0.1), ("MAX_BACKOFF", 0.2)];
        let server = RedisServer::start();
        let mut command = shell(&server, "5s", &OPTIONS, language.command);
        let worker = files.run(&mut command, Settings { constants, ..USUAL });
        Self { worker, files, server }
    }

    fn count(&self, line: &str) -> usize {
        count(&self.worker.stdout(), line)
    }

    fn is_reported_as_failing(&self) -> bool {
        // Each report costs a process.
        sleep(Duration::from_millis(200));
        let output = program(&["inspect", "--name=x", "--redis", &self.server.url()]).output();
        String::from_utf8(output.unwrap().stdout).unwrap().contains("work keeps failing on")
    }
}

fn survives_a_flaky_receiver_and_shows_a_dead_one(language: &Language) {
    let mut poller = Poller::start(language);
    // That is more errors than one run may have in a row.
    eventually("four calls succeed", || (poller.count("success") >= 4).then_some(()));
    assert_eq!(poller.count("start"), 1);

    poller.files.write("dead", &Value::Null);
    eventually("the task restarts", || (poller.count("start") > 1).then_some(()));
    let tolerated = poller.count("no answer");
    eventually("inspect names the failure", || poller.is_reported_as_failing().then_some(()));
    assert_eq!(poller.count("no answer"), tolerated, "a run without a success raises at once");

    let successes = poller.count("success");
    poller.files.remove("dead");
    eventually("a call succeeds", || (poller.count("success") > successes).then_some(()));
    eventually("inspect is content", || (!poller.is_reported_as_failing()).then_some(()));

    poller.files.write("hangs", &Value::Null);
    eventually("a call hangs", || (poller.count("hanging") > 0).then_some(()));
    poller.worker.signal(Signal::TERM);
    poller.worker.end();
    let output = [poller.worker.stdout(), poller.worker.stderr()].concat();
    assert_eq!(count(&output, "Error: cancelled"), 0, "a cancelled call is no error");
}

#[test]
#[ignore = "long run in real time"]
fn the_python_task_survives_a_flaky_receiver_and_shows_a_dead_one() {
    survives_a_flaky_receiver_and_shows_a_dead_one(&LANGUAGES[0]);
}

#[test]
#[ignore = "long run in real time"]
fn the_node_task_survives_a_flaky_receiver_and_shows_a_dead_one() {
    survives_a_flaky_receiver_and_shows_a_dead_one(&LANGUAGES[1]);
}
