//! Loops that use the kit wrongly get a failure that says so, and never hang it.

use std::time::Duration;

use n_and_i::partitions::Worker;
use n_and_i::partitions::worker::Output;
use n_and_i::{Config, Instant};
use n_and_i_sim::embedding::{Failure, Host, Input, LoopTest, Problem, Report};

use super::assert_caught;

/// Runs a loop whose every turn is `turn`.
fn run(turn: fn(&Host, &mut Worker) -> Option<Instant>) -> Result<Report, Failure> {
    let config = Config::partitioned("jobs", 1).unwrap();
    LoopTest::partitions(&config).with_cases(1).run(|host| {
        let mut worker = Worker::new(host.id(), config.worker_settings(), host.now());
        move || turn(&host, &mut worker)
    })
}

/// Keeps the worker's lease, without any work.
fn renew(host: &Host, worker: &mut Worker) -> Option<Instant> {
    while let Some(input) = host.receive() {
        input.apply(worker, host.now());
    }
    worker.handle_timeout(host.now());
    while let Some(output) = worker.poll_output() {
        match output {
            Output::Ask(request) => host.send(request),
            Output::Revoke(holds) => {
                for hold in holds {
                    worker.end_hold(host.now(), hold);
                }
            }
            _ => {}
        }
    }
    worker.poll_timeout()
}

fn work(host: &Host, worker: &mut Worker) {
    if let Some(hold) = worker.begin_hold(host.now(), 0) {
        host.write(hold.partition(), hold.token());
        host.complete(hold.partition());
        worker.end_hold(host.now(), hold);
    }
}

#[test]
fn a_loop_without_work_fails() {
    assert_caught(run(renew), Problem::WorkNotDone, "has written nothing to partition 0");
}

#[test]
fn a_loop_that_sleeps_forever_fails() {
    assert_caught(
        run(|_, _| Some(Instant::from_nanos(u64::MAX))),
        Problem::WorkNotDone,
        "`poll_timeout`",
    );
}

#[test]
fn a_loop_that_completes_nothing_fails() {
    let result = run(|host, worker| {
        if let Some(hold) = worker.begin_hold(host.now(), 0) {
            host.write(hold.partition(), hold.token());
            worker.end_hold(host.now(), hold);
        }
        renew(host, worker)
    });
    assert_caught(result, Problem::WorkNotDone, "has completed no job on partition 0");
}

#[test]
fn the_test_kit_rejects_an_event_loop_that_exits_without_a_shutdown() {
    assert_caught(run(|_, _| None), Problem::BrokenLoop, "without a shutdown");
}

#[test]
fn a_busy_loop_fails() {
    assert_caught(run(|host, _| Some(host.now())), Problem::BrokenLoop, "never sleeps");
}

#[test]
fn a_panic_in_the_loop_is_reported_with_the_case_that_reproduces_it() {
    let failure =
        assert_caught(run(|_, _| panic!("oh no")), Problem::BrokenLoop, "panicked: oh no");
    assert!(failure.to_string().contains(".with_case(1, Faults::none())"));
}

#[test]
fn a_write_to_an_unknown_partition_fails_and_names_the_partition() {
    let result = run(|host, worker| {
        host.write(5_u16, 1);
        renew(host, worker)
    });
    assert_caught(result, Problem::BrokenLoop, "names task 5, must be below 1");
}

#[test]
fn a_loop_that_ignores_a_shutdown_fails() {
    let result = run(|host, worker| {
        while let Some(input) = host.receive() {
            if !matches!(input, Input::Shutdown) {
                input.apply(worker, host.now());
            }
        }
        work(host, worker);
        renew(host, worker)
    });
    assert_caught(result, Problem::BrokenLoop, "does not exit");
}

#[test]
fn a_loop_that_rarely_runs_a_job_passes_only_with_a_longer_work_timeout() {
    let config = Config::partitioned("jobs", 1).unwrap();
    let run = |test: LoopTest| {
        test.with_cases(1).run(|host| {
            let mut worker = Worker::new(host.id(), config.worker_settings(), host.now());
            let mut next_job = host.now();
            move || {
                if host.now() >= next_job {
                    work(&host, &mut worker);
                    next_job = host.now().saturating_add(Duration::from_secs(1_000));
                }
                renew(&host, &mut worker)
            }
        })
    };
    let test = LoopTest::partitions(&config);
    assert_caught(run(test.clone()), Problem::WorkNotDone, "`with_work_timeout`");
    run(test.with_work_timeout(Duration::from_secs(1_100))).unwrap();
}
