//! One loop around a `RedisWorker`, without a mistake and with those that it cannot prevent.

use std::time::Duration;

use n_and_i::pairs::{Action, Command, RedisWorker};
use n_and_i::{Config, Instant, Pair, Pairs};
use n_and_i_sim::embedding::{Failure, Host, LoopTest, Problem, Report};

use super::cases;

const INTERVAL: Duration = Duration::from_secs(5);
const TASKS: u16 = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mistake {
    None,
    /// Works from `Yield` until `Expire`.
    WorksWithoutGuard,
    /// Oversleeps each timer by this much.
    PollsLate(Duration),
    /// Exits at a shutdown, without `handle_leave`.
    ExitsWithoutLeaving,
    IgnoresShutdown,
    SendsNothing,
}

struct Service {
    host: Host<Pairs>,
    worker: RedisWorker,
    sent: Option<Command>,
    /// The pair of the latest `Yield`, with its fencing token.
    yielded: Option<(Pair, i64)>,
    mistake: Mistake,
}

impl Service {
    fn turn(&mut self) -> Option<Instant> {
        if let Some(reply) = self.host.receive_reply()
            && let Some(command) = self.sent.take()
        {
            self.worker.handle_reply(self.host.now(), command, reply);
        }
        if self.host.is_shutting_down() && self.mistake != Mistake::IgnoresShutdown {
            if self.mistake == Mistake::ExitsWithoutLeaving {
                return None;
            }
            self.worker.handle_leave(self.host.now());
        }
        let timer = self.perform_actions()?;
        if self.sent.is_none() {
            (0..TASKS).for_each(|task| self.work(task));
        }
        match self.mistake {
            Mistake::PollsLate(delay) => Some(timer.saturating_add(delay)),
            _ => Some(timer),
        }
    }

    /// Returns the timer, or `None` if the worker has stopped.
    fn perform_actions(&mut self) -> Option<Instant> {
        loop {
            match self.worker.poll(self.host.now()) {
                Action::Send(_) if self.mistake == Mistake::SendsNothing => {}
                Action::Send(command) => self.host.send_command(self.sent.insert(command)),
                Action::Yield(_) => {
                    let begun = self.worker.begin_pair_job(self.host.now());
                    self.yielded = begun.map(|(pair, job)| (pair, job.token()));
                }
                Action::Expire(_) => self.yielded = None,
                Action::Warn(_) => {}
                Action::ScheduleAt(timer) => return Some(timer),
                Action::Stopped => return None,
            }
        }
    }

    fn work(&self, task: u16) {
        if self.mistake == Mistake::WorksWithoutGuard {
            if let Some((pair, token)) = self.yielded
                && pair.owns(task.into())
            {
                self.host.write(task, token);
                self.host.complete(task);
            }
        } else if let Some(job) = self.worker.begin_job(self.host.now(), task.into()) {
            self.host.write(task, job.token());
            self.host.complete(task);
        }
    }
}

fn run(mistake: Mistake, cases: u64) -> Result<Report, Failure> {
    let config = Config::new("jobs", INTERVAL).unwrap();
    LoopTest::pairs(&config, TASKS).with_cases(cases).run(|host| {
        let worker = RedisWorker::new(&config, host.now());
        let mut service = Service { host, worker, sent: None, yielded: None, mistake };
        move || service.turn()
    })
}

/// Runs as many cases as the kit does by default.
fn with(mistake: Mistake) -> Result<Report, Failure> {
    run(mistake, 100)
}

/// Also asserts that the message names nothing that only a bare `Machine` has.
#[track_caller]
fn assert_caught(result: Result<Report, Failure>, problem: Problem, advice: &str) {
    let message = super::assert_caught(result, problem, advice).to_string();
    for name in ["Machine", "Output::", "Lease::", "handle_drained", "poll_timeout", "is_stopped"] {
        assert!(!message.contains(name), "the message must not have {name:?}");
    }
}

#[test]
fn a_correct_loop_passes() {
    let report = run(Mistake::None, cases(100)).unwrap();
    assert!(report.completed > 50 * report.cases, "{report:?}");
}

#[test]
fn working_without_a_guard_is_caught() {
    assert_caught(with(Mistake::WorksWithoutGuard), Problem::TwoOwners, "`JobGuard`");
}

#[test]
fn exiting_without_handle_leave_is_caught() {
    assert_caught(with(Mistake::ExitsWithoutLeaving), Problem::NoHandOff, "`handle_leave`");
}

#[test]
fn ignoring_the_shutdown_is_caught() {
    assert_caught(with(Mistake::IgnoresShutdown), Problem::BrokenLoop, "`handle_leave`");
}

#[test]
fn a_loop_that_sends_nothing_is_told_to_send() {
    super::assert_caught(with(Mistake::SendsNothing), Problem::WorkNotDone, "`Host::send_command`");
}

/// Each of these delays exceeds the gap, so the lease expires before its renewal.
#[test]
fn polling_too_late_is_caught() {
    for delay in [INTERVAL, INTERVAL / 2, INTERVAL / 5] {
        println!("late by {delay:?}");
        assert_caught(
            with(Mistake::PollsLate(delay)),
            Problem::WorkNotDone,
            "`Action::ScheduleAt`",
        );
    }
}
