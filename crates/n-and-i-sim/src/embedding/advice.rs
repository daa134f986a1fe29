//! The usual causes of each problem, in the terms of the interface that the loop uses.

use super::failure::Problem;

/// The state machine that a loop drives.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Interface {
    /// The `Worker` for partitions.
    Worker,
    Machine,
    RedisWorker,
    /// A loop with pairs that has not sent anything, so it could use either of the two above.
    Unknown,
}

impl Interface {
    pub(super) fn advice(self, problem: Problem) -> &'static [&'static str] {
        match self {
            Self::Worker => for_worker(problem),
            Self::Machine => for_machine(problem),
            Self::RedisWorker => for_redis_worker(problem),
            Self::Unknown => {
                &["It has sent no request. With a `RedisWorker`, pass every `Action::Send` to \
                 `Host::send_command`. With a `Machine`, send every `Output`."]
            }
        }
    }

    /// Returns how a loop must react to a shutdown.
    pub(super) fn how_to_exit(self) -> &'static str {
        match self {
            Self::RedisWorker => "Call `handle_leave`, and poll until `Action::Stopped`",
            _ => "Pass `Shutdown` on, and return `None` once `is_stopped` is true",
        }
    }
}

const CHECK_BEFORE_WRITING: &str =
    "Ask `may_finish` before each write, not after it, with a fresh reading of the clock.";
const NAME_THE_KEYS: &str = "Unless the tasks have the ids `0..tasks`, pass their keys to \
    `LoopTest::with_keys`. Begin a job by its key, and report it by the key's position.";
const REPORT_WORK: &str =
    "Call `Host::write` and `Host::complete`. For rare jobs, see `with_work_timeout`.";

fn for_redis_worker(problem: Problem) -> &'static [&'static str] {
    match problem {
        Problem::TwoOwners | Problem::TokenDoesNotRise => &[
            "Start a job only with `begin_key_job`, `begin_job` or `begin_pair_job`. After a \
             freeze, `Action::Expire` is too late.",
            CHECK_BEFORE_WRITING,
            "End each write by the `deadline` of its job.",
            "Keep each `JobGuard` until its job has ended.",
            "Write with `JobGuard::token`.",
            NAME_THE_KEYS,
        ],
        Problem::NoHandOff => &[
            "At a shutdown, call `handle_leave`, and keep polling until `Action::Stopped`.",
            "Send every `Action::Send`, and drop each `JobGuard` when its job has ended.",
            "Create the `RedisWorker` from the test's `Config`.",
        ],
        Problem::WorkNotDone => &[
            "Read the job's `deadline` again: a renewal extends it with no action.",
            "Send every `Action::Send`, and pass each reply to `handle_reply`.",
            "Poll at each `Action::ScheduleAt`, and after each reply.",
            "Create the `RedisWorker` from the test's `Config`, and work on all tasks.",
            REPORT_WORK,
        ],
        _ => &[],
    }
}

fn for_machine(problem: Problem) -> &'static [&'static str] {
    match problem {
        Problem::TwoOwners | Problem::TokenDoesNotRise => &[
            "Start a job only with `begin_job`. After a freeze, `Output::Expire` is too late.",
            CHECK_BEFORE_WRITING,
            "End each write by the job's `deadline`, not by the latest `Lease::drain_until`.",
            "Call `handle_drained` only when all jobs have ended.",
            "Write with `Job::token`, not with `Lease::stage`.",
            NAME_THE_KEYS,
        ],
        Problem::SharedId => {
            &["Give each `Machine` a new id and a new idempotency key: from `Host::id` in a test."]
        }
        Problem::NoHandOff => &[
            "Create the `Machine` with `standing_by`, and send every `Output::HandOff`.",
            "Call `handle_drained` once `lease` is `None` and all jobs have ended.",
            "When the machine has stopped, send `Machine::left` as the release.",
        ],
        Problem::WorkNotDone => &[
            "Read `Machine::lease` or `deadline` again: a renewal extends it with no output.",
            "Send every `Output::Register`, pass every input on, and wake up by `poll_timeout`.",
            "Create the `Machine` from the test's `Config`, and work on all tasks.",
            REPORT_WORK,
        ],
        _ => &[],
    }
}

fn for_worker(problem: Problem) -> &'static [&'static str] {
    match problem {
        Problem::TwoOwners | Problem::TokenDoesNotRise => &[
            CHECK_BEFORE_WRITING,
            "Do not keep working until `Output::Revoke`: an expiry emits none.",
            "Keep the hold until the write has ended, and end the write by `deadline`.",
            "Write with `Hold::token`, and pass each reply with its own request's number.",
        ],
        Problem::SharedId => &["Give each `Worker` a new id: `Host::id` in a test."],
        Problem::WorkNotDone => &[
            "Read `deadline` again before each step of a job: only renewals extend it.",
            "Keep jobs shorter than the drain timeout, or wrap up once `is_live` is false.",
            "Send every `Output::Ask`, pass every input on, and wake up by `poll_timeout`.",
            "Create the `Worker` from the test's `Config`, and work on all of its partitions.",
            REPORT_WORK,
        ],
        Problem::SlowMove => &[
            "End the holds in `Output::Revoke`. An arm `_ => {}` only drops them.",
            "Pass each job's hold to `end_hold`. Dropping a hold does not end it.",
            "End the hold in `Owner::Local` too. The pattern `Owner::Local(_)` drops it.",
            "Wrap up work that outlasts the drain timeout once `is_live` is false.",
        ],
        Problem::NotBalancing | Problem::NoAddress => &[
            "Send every `Output::AskView`, and pass its reply to `handle_view_reply`.",
            "Create the `Worker` from the test's `Config`.",
        ],
        Problem::NoHandOff | Problem::BrokenLoop => &[],
    }
}
