//! Obvious ways to embed the machine, which must be safe and keep the worker running.

use n_and_i_core::{Machine, Output, Pair};

use super::support::{Worker, at, counted, millis, pair, timing};

/// Stores each pair that is yielded, and clears it on `Expire`.
fn stored_pair(worker: &mut Worker, mut stored: Option<Pair>) -> Option<Pair> {
    for output in worker.take() {
        match output {
            Output::Yield(lease) => stored = lease.share.pair().or(stored),
            Output::Expire(_) => stored = None,
            _ => {}
        }
    }
    stored
}

#[test]
fn a_caller_that_caches_its_pair_is_told_to_clear_it_during_a_rebalance() {
    let mut worker = Worker::settled();
    worker.register(counted(1, 4));
    assert_eq!(stored_pair(&mut worker, Some(pair(1, 3))), None);
    worker.register(counted(1, 4));
    assert_eq!(stored_pair(&mut worker, None), Some(pair(1, 4)));
}

#[test]
fn reporting_a_drain_after_an_expiry_does_not_stop_the_worker() {
    let mut worker = Worker::settled();
    worker.register(counted(1, None));
    assert_eq!(worker.take_changes_in_words(), ["Rebalancing"]);
    worker.input_at(3_600, Machine::handle_drained);
    assert!(!worker.machine.is_stopped());
    worker.register_all([counted(1, 3), counted(1, 3)]);
    assert_eq!(worker.take_changes_in_words(), ["1 of 3 since 105"]);
}

#[test]
fn a_drain_changes_nothing_unless_the_worker_is_leaving() {
    let standby = Machine::standing_by(timing(), at(2_600), millis(1_000));
    for before in [Worker::settled().machine, standby] {
        let mut machine = before.clone();
        machine.handle_drained(at(2_600));
        assert_eq!(machine, before);
    }
}
