//! The worker with pairs on plain threads, in one group with Tokio workers.
//!
//! A stall turns a hand-off into a join, so `embedding::pairs_blocking` checks hand-offs.

use std::collections::BTreeSet;
use std::io::{self, PipeWriter, Write};
use std::process::Command;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use n_and_i::{Config, Peers, boot_time};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Ledger, Process, RedisServer, Tenure, eventually, example};
use tokio::runtime::Runtime;

use super::said;

/// The example's interval.
const INTERVAL: Duration = Duration::from_secs(1);
const TASKS: i64 = 12;

/// A task, and a moment at which a worker was allowed to write to it.
type Step = (i64, Tenure);

struct Embedded {
    process: Process,
    keyboard: PipeWriter,
}

impl Embedded {
    fn start(server: &RedisServer) -> Self {
        let (input, keyboard) = io::pipe().unwrap();
        let mut command = Command::new(example("pairs-threads"));
        let process = Process::start_with_input(command.env("REDIS_URL", server.url()), input);
        Self { process, keyboard }
    }

    fn await_a_third_of_the_tasks(&self) {
        eventually("the embedded worker completes jobs on a third of the tasks", || {
            let tasks: BTreeSet<_> = said(&self.process, "completes").into_iter().collect();
            (tasks.len() >= 4).then_some(())
        });
    }

    /// Shuts the worker down, and returns its steps under this number.
    fn leave(&mut self, worker: usize) -> Vec<Step> {
        writeln!(self.keyboard).unwrap();
        assert!(self.process.end().success(), "it leaves in order");
        let step = |line: String| {
            let numbers: Vec<i64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
            let [task, token, at] = numbers[..] else { panic!("{line}") };
            let at = at.unsigned_abs();
            (task, Tenure { worker, token: Some(token), from: at, until: at })
        };
        said(&self.process, "works on").into_iter().map(step).collect()
    }
}

async fn work(mut peers: Peers, worker: usize, steps: Sender<Step>) {
    while let Some(change) = peers.next().await {
        let Some(lease) = change.lease() else { continue };
        loop {
            // Read the clock first, so that the lease was live then even if this thread stalls.
            let at = boot_time().as_nanos();
            if !lease.is_live() {
                break;
            }
            let tenure = Tenure { worker, token: Some(lease.token()), from: at, until: at };
            for task in (0..TASKS).filter(|&task| lease.owns(task)) {
                steps.send((task, tenure)).unwrap();
            }
            lease.pause(INTERVAL / 20).await;
        }
    }
}

#[test]
#[ignore = "long run in real time"]
fn the_example_shares_tasks_with_tokio_workers_and_each_move_raises_the_token() {
    let server = RedisServer::start();
    let (sender, of_tokio) = mpsc::channel();
    let runtime = Runtime::new().unwrap();
    for worker in 0..2 {
        runtime.block_on(async {
            let registry = RedisRegistry::connect(server.url()).await.unwrap();
            let config = Config::new("pairs-threads", INTERVAL).unwrap();
            let peers = n_and_i_tokio::discover(registry, config).unwrap();
            tokio::spawn(work(peers, worker, sender.clone()));
        });
    }
    let await_all_tasks_on_tokio = |steps: &mut Vec<Step>| {
        let since = boot_time().as_nanos();
        eventually("the Tokio workers have all tasks", || {
            steps.extend(of_tokio.try_iter());
            let is_served = |task| steps.iter().any(|step| step.0 == task && step.1.from > since);
            (0..TASKS).all(is_served).then_some(())
        });
    };

    // A third of the tasks go from Tokio to one embedded worker, to its successor, and back.
    let mut steps = Vec::new();
    await_all_tasks_on_tokio(&mut steps);
    let mut first = Embedded::start(&server);
    first.await_a_third_of_the_tasks();
    let mut second = Embedded::start(&server);
    eventually("the successor has started", || second.process.lines().pop());
    steps.extend(first.leave(2));
    second.await_a_third_of_the_tasks();
    steps.extend(second.leave(3));
    await_all_tasks_on_tokio(&mut steps);
    drop(runtime);

    // Each move must raise the token. That also finds an old owner that works after a new one.
    let moves = Ledger::of_jobs(steps).take_moves();
    assert!(moves >= 12, "only {moves} moves");
}
