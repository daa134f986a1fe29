//! Replaces the processes of a group in every order, and during other faults. Checks that two
//! processes never work on a task at the same time. `SEED=n` repeats the random choices of one run.

use std::io::{self, Write as _};
use std::process::Command;
use std::thread;
use std::time::Duration;

use n_and_i::boot_time;
use n_and_i_core_support::effort::chosen_seed;
use n_and_i_test_support::{Port, Process, Processes, RedisServer, eventually, unique_name};
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;
use rustix::process::Signal;

const TASKS: usize = 60;
const INTERVAL: Duration = Duration::from_secs(1);
/// An interval at which a stall does not turn a hand-off into a rebalance.
const LONG_INTERVAL: Duration = Duration::from_secs(20);

struct Group {
    server: RedisServer,
    name: String,
    partitions: &'static str,
    interval: Duration,
    workers: Processes,
}

impl Group {
    fn start(workers: usize, partitions: &'static str, interval: Duration) -> Self {
        let mut group = Self {
            server: RedisServer::start(),
            name: unique_name("deployed"),
            partitions,
            interval,
            workers: Processes::default(),
        };
        if workers > 0 {
            (0..workers).for_each(|_| group.join());
            group.settle();
        }
        group
    }

    fn join(&mut self) {
        let mut command = self.command();
        self.workers.start(&mut command);
    }

    fn command(&self) -> Command {
        let millis = self.interval.as_millis().to_string();
        let mut command = crate::worker_command("task-worker");
        command.args([&self.server.url(), &self.name, &millis, self.partitions]);
        command
    }

    fn retire_some(&mut self, count: usize) {
        for _ in 0..count {
            self.workers.retire();
        }
    }

    /// Waits until every running worker has a recent job, and those jobs cover each task exactly
    /// once.
    fn settle(&self) {
        eventually("all tasks have an owner", || {
            let latest = self.workers.latest_jobs()?;
            let now = boot_time().as_nanos();
            let mut tasks = Vec::new();
            for (job, owned) in latest {
                (now.saturating_sub(job.until) < 500_000_000).then_some(())?;
                tasks.extend(owned);
            }
            tasks.sort_unstable();
            tasks.into_iter().eq(0..TASKS).then_some(())
        });
    }

    fn wait_until_newest_says(&self, word: &str) {
        let newest = self.workers.present.last().unwrap();
        eventually(&format!("the new worker says {word}"), || newest.says(word).then_some(()));
    }

    /// Asserts that no two jobs on a task overlapped.
    fn check(&self) {
        self.workers.checked_jobs();
    }
}

/// Rolls like a Kubernetes Deployment: once a new worker is ready, an old one is told to stop.
fn check_rolling_update(partitions: &'static str) {
    const WORKERS: usize = 2;
    let mut group = Group::start(WORKERS, partitions, LONG_INTERVAL);
    for _ in 0..WORKERS {
        group.join();
        group.wait_until_newest_says("standing-by");
        group.workers.stop(1);
        group.wait_until_newest_says("took-over");
        group.settle();
    }
    group.check();
}

#[test]
#[ignore = "long run in real time"]
fn a_rolling_update_hands_work_to_successors_with_pairs() {
    check_rolling_update("0");
}

#[test]
#[ignore = "long run in real time"]
fn a_rolling_update_hands_work_to_successors_with_partitions() {
    check_rolling_update("256");
}

/// Freezes a worker until another has all tasks, at the two points that random freezes seldom hit
/// for long enough. A job that was waiting must be dropped. A job that the library had just resumed
/// cannot be stopped, and must not count as a second owner.
#[test]
#[ignore = "real fault scenario"]
fn a_frozen_worker_resumes_no_job_after_a_takeover() {
    for partitions in ["0", "256"] {
        let mut group = Group::start(0, partitions, INTERVAL);
        let (input, mut keyboard) = io::pipe().unwrap();
        let first = Process::start_with_input(group.command().env("FREEZE", "1"), input);
        eventually("it freezes in a poll", || first.says("frozen").then_some(()));
        group.join();
        group.settle();
        writeln!(keyboard).unwrap();
        group.workers.present.push(first);
        group.settle();
        group.check();

        // A worker spends nearly all of its time waiting in a job.
        let second = group.workers.present.remove(0);
        second.signal(Signal::STOP);
        group.settle();
        second.signal(Signal::CONT);
        group.workers.present.push(second);
        group.settle();
        group.check();
    }
}

/// A deployment step or a fault. The next event may come before the group has settled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Event {
    NewFirst,
    OldFirst,
    /// A second update begins during the first.
    TwoAtOnce,
    AllAtOnce,
    /// A new worker is told to stop before it has owned anything.
    ComeAndGo,
    SuccessorDies,
    LeaverDies,
    LeaverPauses,
    SuccessorPauses,
    Flush,
    Restart,
    /// The server is demoted and promoted again, which changes its id as a failover does.
    Promotion,
    /// Workers leave without successors.
    Shrink,
    Grow,
}

const EVENTS: [Event; 14] = [
    Event::NewFirst,
    Event::OldFirst,
    Event::TwoAtOnce,
    Event::AllAtOnce,
    Event::ComeAndGo,
    Event::SuccessorDies,
    Event::LeaverDies,
    Event::LeaverPauses,
    Event::SuccessorPauses,
    Event::Flush,
    Event::Restart,
    Event::Promotion,
    Event::Shrink,
    Event::Grow,
];

impl Group {
    fn suffer(&mut self, event: Event, random: &mut Xoshiro256PlusPlus) {
        let mut pause_up_to_intervals =
            |most: f64| thread::sleep(INTERVAL.mul_f64(random.random_range(0.0..most)));
        let count = self.workers.present.len();
        match event {
            Event::NewFirst => {
                self.join();
                pause_up_to_intervals(1.0);
                self.workers.retire();
            }
            Event::OldFirst => {
                self.workers.retire();
                self.workers.await_end();
                self.join();
            }
            Event::TwoAtOnce => {
                (0..2).for_each(|_| self.join());
                pause_up_to_intervals(0.5);
                self.retire_some(2);
            }
            Event::AllAtOnce => {
                (0..count).for_each(|_| self.join());
                pause_up_to_intervals(0.5);
                self.retire_some(count);
            }
            Event::ComeAndGo => {
                self.join();
                pause_up_to_intervals(0.5);
                self.workers.end_newest(Signal::TERM);
                self.workers.await_end();
            }
            Event::SuccessorDies => {
                self.join();
                pause_up_to_intervals(0.5);
                self.workers.retire();
                self.workers.end_newest(Signal::KILL);
                self.join();
            }
            Event::LeaverDies => {
                self.join();
                let leaver = self.workers.retire();
                pause_up_to_intervals(0.2);
                leaver.signal(Signal::KILL);
            }
            Event::LeaverPauses => {
                self.join();
                pause_up_to_intervals(0.5);
                let leaver = self.workers.retire();
                pause_up_to_intervals(0.1);
                leaver.signal(Signal::STOP);
                pause_up_to_intervals(3.0);
                leaver.signal(Signal::CONT);
            }
            Event::SuccessorPauses => {
                self.join();
                pause_up_to_intervals(0.5);
                self.workers.retire();
                pause_up_to_intervals(0.1);
                self.workers.present.last().unwrap().signal(Signal::STOP);
                pause_up_to_intervals(3.0);
                self.workers.present.last().unwrap().signal(Signal::CONT);
            }
            Event::Flush | Event::Restart | Event::Promotion => {
                self.join();
                pause_up_to_intervals(0.5);
                self.workers.retire();
                pause_up_to_intervals(0.1);
                match event {
                    Event::Flush => self.server.command::<()>(&["FLUSHALL"]),
                    Event::Restart => self.server.restart(),
                    _ => {
                        let nobody = Port::claim();
                        let port = nobody.number().to_string();
                        self.server.command::<()>(&["REPLICAOF", "127.0.0.1", &port]);
                        self.server.command::<()>(&["REPLICAOF", "NO", "ONE"]);
                    }
                }
            }
            Event::Shrink => self.retire_some(count / 2),
            Event::Grow => (0..count.max(2) / 2).for_each(|_| self.join()),
        }
        pause_up_to_intervals(2.0);
    }
}

#[test]
#[ignore = "real fault scenario"]
fn no_task_has_two_workers_whatever_happens_to_a_deployment() {
    let seed = chosen_seed().unwrap_or_else(rand::random);
    println!("SEED={seed}");
    let random = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
    for partitions in ["0", "256"] {
        let workers = 4;
        let mut group = Group::start(workers, partitions, INTERVAL);
        let mut events = EVENTS;
        events.shuffle(random);
        for event in events {
            println!("{event:?}");
            group.suffer(event, random);
        }
        group.workers.await_end();
        group.settle();
        group.check();
    }
}
