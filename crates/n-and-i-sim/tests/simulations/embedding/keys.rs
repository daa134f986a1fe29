//! Loops whose tasks have keys in place of the ids `0..tasks`.

use std::cell::OnceCell;
use std::time::Duration;

use n_and_i::pairs::{Action, JobGuard, RedisWorker};
use n_and_i::{Config, Instant, Key, Pair, Pairs};
use n_and_i_sim::embedding::{Failure, LoopTest, Problem, Report};

use super::{assert_caught, cases};

const NAMES: [&str; 6] = ["news", "sport", "weather", "culture", "science", "travel"];

/// What a loop knows when it begins a job.
struct Turn<'a> {
    worker: &'a RedisWorker,
    now: Instant,
    first_pair: Option<Pair>,
}

fn config() -> Config {
    Config::new("jobs", Duration::from_secs(5)).unwrap()
}

/// The count of 1 is deliberately wrong, because the keys must replace it.
fn test_with<K: Key<Kind> + Send + Sync + 'static, Kind>(keys: [K; 6]) -> LoopTest<Pairs> {
    LoopTest::pairs(&config(), 1).with_keys(keys)
}

/// Runs the guide's loop, which calls `begin` with the position of each of its `count` keys.
fn run(
    test: &LoopTest<Pairs>,
    count: u8,
    begin: impl Fn(&Turn<'_>, usize) -> Option<JobGuard>,
) -> Result<Report, Failure> {
    let begin = &begin;
    test.run(|host| {
        let mut worker = RedisWorker::new(&config(), host.now());
        let mut sent = None;
        let first_pair = OnceCell::new();
        move || {
            if let Some(reply) = host.receive_reply()
                && let Some(command) = sent.take()
            {
                worker.handle_reply(host.now(), command, reply);
            }
            if host.is_shutting_down() {
                worker.handle_leave(host.now());
            }
            let timer = loop {
                match worker.poll(host.now()) {
                    Action::Send(command) => host.send_command(sent.insert(command)),
                    Action::Yield(pair) => _ = first_pair.set(pair),
                    Action::ScheduleAt(timer) => break timer,
                    Action::Stopped => return None,
                    Action::Expire(_) | Action::Warn(_) => {}
                }
            };
            let first_pair = first_pair.get().copied();
            for position in (0..count).filter(|_| sent.is_none()) {
                let turn = Turn { worker: &worker, now: host.now(), first_pair };
                if let Some(job) = begin(&turn, position.into()) {
                    host.write(position, job.token());
                    host.complete(position);
                }
            }
            Some(timer)
        }
    })
}

fn begin_by_name(turn: &Turn<'_>, position: usize) -> Option<JobGuard> {
    turn.worker.begin_key_job(turn.now, NAMES[position])
}

#[test]
fn a_correct_loop_on_names_passes() {
    let report = run(&test_with(NAMES).with_cases(cases(100)), 6, begin_by_name).unwrap();
    assert!(report.completed > 50 * report.cases, "{report:?}");
}

/// Such a loop also works during a rebalance, on the tasks that do not move.
#[test]
fn a_correct_loop_on_the_hashes_of_names_passes() {
    let hashes = NAMES.map(|name| name.partition_among(i32::MAX).unsigned_abs());
    let begin =
        |turn: &Turn<'_>, position: usize| turn.worker.begin_job(turn.now, hashes[position].into());
    run(&test_with(NAMES).with_cases(cases(100)), 6, begin).unwrap();
}

/// Gives each worker a contiguous range of the keys 0 to 5.
#[derive(Clone, Copy)]
struct Ranged(i32);

impl Key for Ranged {
    fn partition_among(&self, count: i32) -> i32 {
        i32::try_from(i64::from(self.0) * i64::from(count) / 6).unwrap()
    }
}

#[test]
fn a_correct_loop_on_keys_that_are_not_remainders_passes() {
    let keys = [0, 1, 2, 3, 4, 5].map(Ranged);
    let begin =
        |turn: &Turn<'_>, position: usize| turn.worker.begin_key_job(turn.now, &keys[position]);
    run(&test_with(keys).with_cases(cases(100)), 6, begin).unwrap();
}

#[test]
fn a_test_that_lacks_the_keys_is_told_to_name_them() {
    let result = run(&LoopTest::pairs(&config(), 6), 6, begin_by_name);
    assert_caught(result, Problem::TwoOwners, "`LoopTest::with_keys`");
}

#[test]
fn beginning_a_job_by_its_position_is_caught() {
    let begin = |turn: &Turn<'_>, position| turn.worker.begin_job(turn.now, position as u64);
    assert_caught(run(&test_with(NAMES), 6, begin), Problem::TwoOwners, "by its key");
}

#[test]
fn keeping_the_first_pair_is_caught() {
    let begin = |turn: &Turn<'_>, position: usize| {
        let (_, job) = turn.worker.begin_pair_job(turn.now)?;
        let pair = turn.first_pair?;
        let owner = NAMES[position].partition_among(pair.n().cast_signed());
        (owner == pair.i().cast_signed()).then_some(job)
    };
    assert_caught(run(&test_with(NAMES), 6, begin), Problem::TwoOwners, "`begin_key_job`");
}

#[test]
fn skipping_a_key_is_caught() {
    assert_caught(run(&test_with(NAMES), 5, begin_by_name), Problem::WorkNotDone, "all tasks");
}

#[test]
fn a_test_without_any_key_fails() {
    let test = LoopTest::pairs(&config(), 6).with_keys(Vec::<String>::new());
    assert_caught(run(&test, 0, begin_by_name), Problem::WorkNotDone, "all tasks");
}
