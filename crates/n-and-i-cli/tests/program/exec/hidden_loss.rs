//! `exec` and `inspect` on a service that hides data loss. `.ci/run newest` runs this on Kvrocks too.

use n_and_i_test_support::{HostedRedis, eventually};
use rustix::process::Signal;

use super::group::TaskLog;
use super::timing::WIDE_GAP;
use crate::child::Program;
use crate::inspect::settled_report;

#[test]
#[ignore = "real fault scenario"]
fn no_task_has_two_owners_through_a_rollout_and_a_lossy_failover() {
    let mut service = HostedRedis::start();
    let url = format!("redis://127.0.0.1:{}", service.port());
    let log = TaskLog::new();
    let options = [&[WIDE_GAP][..], &log.program("polite")].concat();
    let start = || Program::start(&super::words(&url, "1s", &options));
    let stop = |mut worker: Program| {
        worker.signal(Signal::TERM);
        worker.end();
    };
    let settle = || {
        eventually("two programs work", || (log.shares() == ["0/2", "1/2"]).then_some(()));
        let seen = settled_report(&url, &[]);
        assert_eq!(seen["findings"].to_string(), "[]");
        assert!(seen["notes"].to_string().contains("a rebalance takes one more"), "{seen}");
    };

    let [first, second] = [start(), start()];
    settle();
    let third = start();
    stop(first);
    settle();
    service.fail_over("x");
    let fourth = start();
    stop(second);
    settle();

    stop(third);
    stop(fourth);
    let entries = log.entries();
    assert!(entries.iter().all(|entry| entry.what != "CONFLICT"), "{entries:#?}");
}
