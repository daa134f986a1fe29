//! A routine deployment has no finding at any moment.

use std::thread;

use n_and_i_test_support::eventually;
use rustix::process::Signal;

use super::{IDLE, exec_at, is_healthy, list, look, on_both_stores, report, wait_until};
use crate::child::Program;

fn stop(mut workers: Vec<Program>) {
    for worker in &workers {
        worker.signal(Signal::TERM);
    }
    for worker in &mut workers {
        worker.end();
    }
}

/// Starts a group, replaces its workers, scales it up and down, and stops it.
fn deploy(url: &str) {
    // With addresses, workers poll eagerly during a change, which misleads the estimate of silence.
    let start = |number: u32| {
        exec_at("2s", url, &format!("--partitions=24 --address=10.0.0.{number}:80"), IDLE)
    };
    let settle = |count| wait_until(url, "the group settles", |report| is_healthy(report, count));
    let mut workers: Vec<_> = (0..3).map(start).collect();
    settle(3);
    for number in 3..6 {
        workers.push(start(number));
        eventually("the new worker has joined", || {
            let seen = report(url, &[]);
            (list(&seen["workers"]).len() + list(&seen["standing_by"]).len() == 4).then_some(())
        });
        stop(vec![workers.remove(0)]);
    }
    settle(3);
    workers.extend((6..8).map(start));
    settle(5);
    stop(workers.split_off(2));
    settle(2);
    stop(workers);
}

#[test]
fn from_the_start_of_a_group_to_its_stop() {
    on_both_stores(|url| {
        // The schema exists from the first worker on, and its absence is a finding.
        let first = exec_at("2s", url, "--partitions=24 --prefix=other:", IDLE);
        eventually("the server is ready", || (look(url, &[]).0 == Some(3)).then_some(()));
        drop(first);

        thread::scope(|scope| {
            let deployment = scope.spawn(|| deploy(url));
            while !deployment.is_finished() {
                let (code, text) = look(url, &[]);
                assert!(matches!(code, Some(0 | 3)), "{text}");
            }
        });
        let (code, text) = look(url, &[]);
        assert!(code == Some(3) && text.starts_with("NOT WORKING: "), "{text}");
        assert!(!text.contains("findings"), "{text}");
    });
}
