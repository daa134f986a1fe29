//! The worker with pairs on plain threads, on Redis and under `LoopTest::strict`.

use std::collections::BTreeSet;
use std::io::{self, Write};

use n_and_i_test_support::{Ledger, Process, RedisServer, Tenure, eventually};

use super::{program, run};

const TASKS: usize = 12;

fn wait_for_tasks(process: &Process, count: usize) {
    eventually("the worker completes jobs on its tasks", || {
        let completed = process.lines().into_iter().filter(|line| line.starts_with("completes "));
        (completed.collect::<BTreeSet<_>>().len() >= count).then_some(())
    });
}

/// Parses `works on task TASK with token TOKEN at TIME ns`.
fn parse_step(worker: usize, line: &str) -> Option<(i64, Tenure)> {
    let (task, rest) = line.strip_prefix("works on task ")?.split_once(" with token ")?;
    let (token, time) = rest.strip_suffix(" ns")?.split_once(" at ")?;
    let time = time.parse().unwrap();
    let tenure = Tenure { worker, token: Some(token.parse().unwrap()), from: time, until: time };
    Some((task.parse().unwrap(), tenure))
}

#[test]
#[ignore = "long run in real time"]
fn tasks_move_to_a_second_worker_with_rising_tokens() {
    let server = RedisServer::start();
    let workers = [TASKS, TASKS / 2].map(|share| {
        let (input, keyboard) = io::pipe().unwrap();
        let mut command = program("pairs-threads");
        let process = Process::start_with_input(command.env("REDIS_URL", server.url()), input);
        wait_for_tasks(&process, share);
        (process, keyboard)
    });

    let mut steps = Vec::new();
    for (worker, (mut process, mut keyboard)) in workers.into_iter().enumerate() {
        wait_for_tasks(&process, TASKS);
        writeln!(keyboard).unwrap();
        assert!(process.end().success(), "the program shuts down gracefully");
        steps.extend(process.lines().iter().filter_map(|line| parse_step(worker, line)));
    }
    assert!(Ledger::of_jobs(steps).take_moves() as usize >= TASKS);
}

#[test]
#[ignore = "long search"]
fn its_logic_passes_the_loop_test() {
    run(&mut program("test-pairs-threads"));
}
