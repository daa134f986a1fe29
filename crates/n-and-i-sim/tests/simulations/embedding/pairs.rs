//! One loop around a pairs `Machine`, without a mistake and with each of the usual ones.

use std::collections::BTreeMap;
use std::time::Duration;

use n_and_i::{Config, IdempotencyKey, Instant, Pairs, WorkerId};
use n_and_i_core::{Lease, Machine, Output};
use n_and_i_sim::embedding::{Failure, Host, LoopTest, PairsInput, Problem, Report};

use super::{assert_caught, cases};

const INTERVAL: Duration = Duration::from_secs(2);
const TASKS: u16 = 6;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mistake {
    None,
    /// Not a mistake: the loop has no standby, no hand-off and no idempotency key.
    Minimal,
    IgnoresDeadlines,
    ChecksAfterWriting,
    KeepsYieldedLease,
    ReadsDeadlineOnce,
    DrainsTooEarly,
    ConstantToken,
}

struct Job {
    token: u64,
    deadline: Instant,
    done_at: Instant,
}

/// Runs jobs of up to three intervals on every task.
struct Service {
    host: Host<Pairs>,
    id: WorkerId,
    machine: Machine,
    yielded: Option<Lease>,
    jobs: BTreeMap<u64, Job>,
    mistake: Mistake,
}

impl Service {
    fn new(host: Host<Pairs>, config: &Config, mistake: Mistake) -> Self {
        let group = config.group();
        let machine = match mistake {
            Mistake::Minimal => Machine::new(group.timing(), host.now()),
            _ => Machine::standing_by(group.timing(), host.now(), group.standby()),
        };
        Self { id: host.id(), host, machine, yielded: None, jobs: BTreeMap::new(), mistake }
    }

    fn turn(&mut self) -> Option<Instant> {
        while let Some(input) = self.host.receive() {
            match input {
                PairsInput::Shutdown if self.mistake == Mistake::Minimal => {
                    self.machine.handle_stop(self.host.now());
                }
                _ => input.apply(&mut self.machine, &mut self.id, self.host.now()),
            }
        }
        self.machine.handle_timeout(self.host.now());
        for task in 0..TASKS.into() {
            self.advance_job(task);
        }
        let is_drained = self.jobs.is_empty() || self.mistake == Mistake::DrainsTooEarly;
        if is_drained && self.machine.lease().is_none() {
            self.machine.handle_drained(self.host.now());
        }
        self.perform_outputs();
        if let Some(left) = self.machine.left() {
            self.host.release(self.id, left);
        }
        if self.machine.is_stopped() && self.jobs.is_empty() {
            return None;
        }
        let next_step = self.host.now().saturating_add(INTERVAL / 8);
        Some(self.machine.poll_timeout().map_or(next_step, |timeout| timeout.min(next_step)))
    }

    fn advance_job(&mut self, task: u64) {
        let now = self.host.now();
        let lease = match self.mistake {
            Mistake::KeepsYieldedLease => self.yielded,
            _ => self.machine.lease(),
        };
        let lease = lease.filter(|lease| now < lease.ends && lease.share.owns(task));
        let mut job = match (self.jobs.remove(&task), lease) {
            (Some(job), _) => job,
            (None, Some(lease)) => Job {
                token: if self.mistake == Mistake::ConstantToken { 1 } else { lease.stage },
                deadline: lease.drain_until,
                done_at: now.saturating_add(self.host.random_duration(3 * INTERVAL)),
            },
            (None, None) => return,
        };
        if self.mistake == Mistake::ChecksAfterWriting {
            self.host.write(task, job.token);
        }
        if now >= job.deadline && self.mistake != Mistake::IgnoresDeadlines {
            return self.host.abandon(task);
        }
        if let Some(lease) = lease
            && self.mistake != Mistake::ReadsDeadlineOnce
        {
            job.deadline = lease.drain_until;
        }
        if self.mistake != Mistake::ChecksAfterWriting {
            self.host.write(task, job.token);
        }
        if now >= job.done_at {
            self.host.complete(task);
        } else {
            self.jobs.insert(task, job);
        }
    }

    fn perform_outputs(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Register { attempt, not_after } if self.mistake == Mistake::Minimal => {
                    self.host.register(self.id, attempt, not_after);
                }
                Output::Register { attempt, not_after } => {
                    let key = IdempotencyKey::from_u128(self.host.id().as_u128());
                    self.host.register_idempotent(self.id, attempt, not_after, key);
                }
                Output::HandOff { attempt, message } => {
                    self.host.hand_off(self.id, attempt, message);
                }
                Output::Yield(lease) => self.yielded = Some(lease),
                Output::Expire(_) => self.yielded = None,
                _ => {}
            }
        }
    }
}

fn run(mistake: Mistake, cases: Option<u64>) -> Result<Report, Failure> {
    let config = Config::new("jobs", INTERVAL).unwrap();
    let mut test = LoopTest::pairs(&config, TASKS);
    if let Some(cases) = cases {
        test = test.with_cases(cases);
    }
    test.run(|host| {
        let mut service = Service::new(host, &config, mistake);
        move || service.turn()
    })
}

/// Runs the default cases.
fn with(mistake: Mistake) -> Result<Report, Failure> {
    run(mistake, None)
}

#[test]
fn a_correct_loop_passes() {
    for variant in [Mistake::None, Mistake::Minimal] {
        let report = run(variant, Some(cases(300))).unwrap();
        println!("{variant:?}: {report:?}");
        assert!(report.completed > 100 * report.cases, "{report:?}");
        assert!(report.abandoned > 0 && report.frozen_writes > 0, "{report:?}");
    }
}

#[test]
fn ignoring_the_deadlines_is_caught() {
    assert_caught(with(Mistake::IgnoresDeadlines), Problem::TwoOwners, "`Lease::drain_until`");
}

#[test]
fn checking_after_the_write_is_caught() {
    assert_caught(with(Mistake::ChecksAfterWriting), Problem::TwoOwners, "before each write");
}

#[test]
fn keeping_the_yielded_lease_is_caught() {
    assert_caught(with(Mistake::KeepsYieldedLease), Problem::WorkNotDone, "Read `Machine::lease`");
}

#[test]
fn reading_the_deadline_once_is_caught() {
    assert_caught(with(Mistake::ReadsDeadlineOnce), Problem::WorkNotDone, "a renewal extends it");
}

#[test]
fn handing_over_during_a_job_is_caught() {
    assert_caught(with(Mistake::DrainsTooEarly), Problem::TwoOwners, "`handle_drained`");
}

#[test]
fn a_constant_token_is_caught() {
    assert_caught(with(Mistake::ConstantToken), Problem::TokenDoesNotRise, "`Lease::stage`");
}
