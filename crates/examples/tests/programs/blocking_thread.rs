//! The worker without async code, alone and in one group with Tokio workers.
//!
//! `embedding::blocking_thread` checks that a healthy group abandons no job and follows its plan.

use std::convert::Infallible;
use std::io::{self, PipeWriter, Write};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::partitions::{Note, Phase, View, ViewReply, ViewRequest, WorkerView};
use n_and_i::{Config, Handle, LeaseStore, Owner, Partition, Partitions, WorkerId, boot_time};
use n_and_i_core::partitions::placement::Summary;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{FaultProxy, Ledger, Process, RedisServer, Tenure, eventually, example};
use rustix::process::Signal;
use tokio::runtime::Runtime;

use super::said;

/// The example's interval.
const INTERVAL: Duration = Duration::from_secs(1);
/// The length of one step of a job.
const STEP_MICROS: u64 = 200_000;
const ADDRESS: &str = "127.0.0.1:8007";

/// A partition, and the microseconds at which a job on it began and ended.
type Job = [u64; 3];

/// The command of an operator.
#[derive(Clone, Copy, PartialEq)]
enum Order {
    Drain,
    Resume,
}

fn command(redis: &str, job_millis: u32) -> Command {
    let mut command = Command::new(example("blocking-thread"));
    command.env("REDIS_URL", redis).env("ADDRESS", ADDRESS);
    command.env("JOB_MILLIS", job_millis.to_string());
    command
}

/// Starts the example. A line in the returned pipe makes it leave.
fn start(redis: &str, job_millis: u32) -> (Process, PipeWriter) {
    let (input, keyboard) = io::pipe().unwrap();
    (Process::start_with_input(&mut command(redis, job_millis), input), keyboard)
}

fn leave((process, keyboard): &mut (Process, PipeWriter)) {
    writeln!(keyboard).unwrap();
    assert!(process.end().success(), "it leaves in order");
}

/// Waits until these share all partitions, according to their latest lines.
fn share(processes: &[&Process]) {
    eventually("the partitions are shared", || {
        let latest = processes.iter().map(|process| {
            said(process, "owns").last()?.strip_suffix(" partitions")?.parse::<usize>().ok()
        });
        let owned: Vec<_> = latest.collect::<Option<_>>()?;
        let is_fair = owned.iter().all(|owned| owned.abs_diff(251 / processes.len()) <= 1);
        (is_fair && owned.iter().sum::<usize>() == 251).then_some(())
    });
}

/// Returns the part of each job that must be exclusive.
///
/// Nothing can stop a step that is suspended halfway, so a job may report its end late. But a step
/// begins only if the partition is safe for two steps.
fn jobs(process: &Process, job_millis: u32) -> Vec<Job> {
    let length = u64::from(job_millis) * 1_000;
    let parse = |line: &String| {
        let numbers: Vec<u64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
        let [partition, begin, end] = numbers[..] else { panic!("{line}") };
        let earliest_last_step = if line.ends_with("complete") {
            assert!(end - begin >= length, "{line}");
            begin + length - STEP_MICROS
        } else {
            begin
        };
        [partition, begin, end.min(earliest_last_step + 2 * STEP_MICROS)]
    };
    said(process, "worked on").iter().map(parse).collect()
}

fn assert_exclusive(jobs: Vec<Job>) {
    // Two jobs on a partition may not overlap even on one worker, so the worker does not matter.
    let job =
        |[partition, from, until]: Job| (partition, Tenure { worker: 0, token: None, from, until });
    Ledger::of_jobs(jobs.into_iter().map(job)).check();
}

#[test]
#[ignore = "real fault scenario"]
fn no_partition_is_worked_on_twice_at_once() {
    let mut server = RedisServer::start();
    let url = server.url();
    let job_millis = 200;
    // `share` expects equal counts, which load balancing does not promise.
    let start = || Process::start(command(&url, job_millis).env("BY_COUNT", "1"));
    let (mut killed, suspended, other) = (start(), start(), start());
    share(&[&killed, &suspended, &other]);
    killed.signal(Signal::KILL);
    killed.end();
    share(&[&suspended, &other]);
    suspended.signal(Signal::STOP);
    share(&[&other]);
    suspended.signal(Signal::CONT);
    share(&[&suspended, &other]);
    server.kill();
    eventually("they notice", || other.lines().last()?.contains("NotExecuted").then_some(()));
    let newcomer = start();
    server.restart();
    share(&[&suspended, &other, &newcomer]);

    let processes = [killed, suspended, other, newcomer];
    let all = eventually("much is worked on", || {
        let all: Vec<_> = processes.iter().flat_map(|process| jobs(process, job_millis)).collect();
        (all.len() > 500).then_some(all)
    });
    assert_exclusive(all);
}

#[test]
#[ignore = "real fault scenario"]
fn a_worker_refuses_a_grant_that_was_meant_for_another() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let url = format!("redis://127.0.0.1:{}", proxy.port());
    let job_millis = 200;
    let start = || Process::start(command(&url, job_millis).env("BY_COUNT", "1"));
    let owner = start();
    share(&[&owner]);

    // From now on, each worker gets the replies to the other's requests too.
    proxy.shift_all_replies();
    let newcomer = start();
    let workers = [&owner, &newcomer];
    eventually("both refuse foreign replies, until the owner's lease expires", || {
        assert_exclusive(workers.iter().flat_map(|worker| jobs(worker, job_millis)).collect());
        let refuse = workers.iter().all(|worker| worker.says("the reply is another command's"));
        (refuse && owner.says("owns 0 partitions")).then_some(())
    });
    assert_eq!(jobs(&newcomer, job_millis), [] as [Job; 0], "it has worked on a foreign grant");
}

#[test]
#[ignore = "real fault scenario"]
fn long_jobs_are_abandoned_in_an_outage() {
    let mut server = RedisServer::start();
    let job_millis = 600_000;
    let (process, _) = start(&server.url(), job_millis);
    share(&[&process]);
    // Only a running job records load.
    let group = MixedGroup::new(&server);
    eventually("jobs run", || {
        (Summary::of(&group.view()?).workers.first()?.load > 0.0).then_some(())
    });
    server.kill();
    eventually("all jobs are abandoned", || {
        (jobs(&process, job_millis).len() >= 251).then_some(())
    });
    assert!(!process.says("complete"));
}

#[test]
#[ignore = "long run in real time"]
fn the_example_takes_part_in_load_balancing_routing_and_drains_with_tokio_workers() {
    let server = RedisServer::start();
    let group = MixedGroup::new(&server);
    let handles = [group.join(), group.join()];
    let job_millis = 3_000;
    let mut blocking = start(&server.url(), job_millis);
    eventually("a job of three intervals completes", || {
        blocking.0.says(": complete").then_some(())
    });
    balance_route_and_drain(&group, &handles[0], &blocking.0);
    leave(&mut blocking);
    assert_exclusive([jobs(&blocking.0, job_millis), group.jobs.lock().unwrap().clone()].concat());
}

fn balance_route_and_drain(group: &MixedGroup, tokio_worker: &Handle, blocking: &Process) {
    let id = eventually("all three follow a plan", || {
        let view = group.view()?;
        let summary = Summary::of(&view);
        let follows = |worker: &WorkerView| {
            let planned = summary.workers.iter().find(|listed| listed.id == worker.id);
            !worker.partitions.is_empty()
                && planned.is_some_and(|listed| listed.planned.as_ref() == Some(&worker.partitions))
        };
        let is_settled =
            summary.is_planned && view.workers.iter().filter(|worker| follows(worker)).count() == 3;
        let has_address = |note: &Note| note.text().contains(ADDRESS);
        let worker =
            view.workers.iter().find(|worker| worker.note.as_ref().is_some_and(has_address))?;
        is_settled.then_some(worker.id)
    });
    eventually("all three have reported their loads", || {
        let summary = Summary::of(&group.view()?);
        let with_load = summary.workers.iter().filter(|worker| worker.load > 0.0).count();
        (summary.is_planned && with_load == 3).then_some(())
    });

    eventually("a Tokio worker finds its address", || {
        let view = group.view()?;
        let partition =
            i32::from(view.workers.iter().find(|worker| worker.id == id)?.partitions.last()?);
        let owner = group.runtime.block_on(tokio_worker.owner_of(&partition));
        matches!(owner, Ok(Owner::Remote(peer)) if peer.address() == Some(ADDRESS)).then_some(())
    });

    eventually("the Tokio workers own everything", || {
        group.command(id, Order::Drain);
        let others = group.view()?.workers.into_iter().filter(|worker| worker.id != id);
        let owned: u32 = others.map(|worker| worker.partitions.len()).sum();
        (owned == 251 && blocking.says("drain: Completed")).then_some(())
    });
    eventually("it has resumed", || {
        group.command(id, Order::Resume);
        let worker = group.view()?.workers.into_iter().find(|worker| worker.id == id)?;
        (worker.phase == Phase::Member && !worker.partitions.is_empty()).then_some(())
    });
}

/// The example's group, as Tokio workers and an operator see it.
struct MixedGroup {
    runtime: Runtime,
    url: String,
    operator: RedisRegistry,
    config: Config<Partitions>,
    /// The jobs of the Tokio workers.
    jobs: Arc<Mutex<Vec<Job>>>,
}

impl MixedGroup {
    fn new(server: &RedisServer) -> Self {
        let runtime = Runtime::new().unwrap();
        let operator = runtime.block_on(RedisRegistry::connect(server.url())).unwrap();
        let config = Config::new("blocking-thread", INTERVAL).unwrap();
        let config = config.with_partitions(251).unwrap().with_load_balancing();
        Self { runtime, url: server.url(), operator, config, jobs: Arc::default() }
    }

    /// Starts a Tokio worker that records about as much load per partition as the example.
    fn join(&self) -> Handle {
        let registry = self.runtime.block_on(RedisRegistry::connect(&self.url)).unwrap();
        let _context = self.runtime.enter();
        let peers = n_and_i_tokio::discover(registry, self.config.clone()).unwrap();
        let (handle, jobs) = (peers.handle(), Arc::clone(&self.jobs));
        self.runtime.spawn(peers.run_each(move |partition| work(partition, Arc::clone(&jobs))));
        handle
    }

    fn send(&self, request: ViewRequest) -> Option<ViewReply> {
        self.runtime.block_on(self.operator.execute_view(self.config.group(), request)).ok()
    }

    fn view(&self) -> Option<View> {
        let ViewReply::View(view) = self.send(ViewRequest::Read)? else { return None };
        Some(*view)
    }

    /// Sends the command of `n-and-i drain` or `n-and-i resume`, unless it is stored. Call it
    /// until the worker has obeyed, because a worker that stalls is evicted with its command.
    fn command(&self, worker: WorkerId, order: Order) {
        let drain = order == Order::Drain;
        let Some(View { era, command_stamp: expected, workers, .. }) = self.view() else { return };
        let listed = workers.iter().find(|listed| listed.id == worker);
        let stored = listed.and_then(|listed| listed.command);
        if stored.is_none_or(|command| command.drain != drain) {
            self.send(ViewRequest::Command { era, expected, worker, drain });
        }
    }
}

async fn work(partition: Partition, jobs: Arc<Mutex<Vec<Job>>>) -> Result<(), Infallible> {
    let micros = || boot_time().as_nanos() / 1_000;
    while partition.is_live() {
        let begin = micros();
        tokio::time::sleep(INTERVAL / 4).await;
        partition.record_load(0.25);
        // Read the clock first, so that the partition was safe then even if this thread stalls.
        let end = micros();
        if partition.may_finish() {
            jobs.lock().unwrap().push([partition.number().try_into().unwrap(), begin, end]);
        }
    }
    Ok(())
}
