//! How the work is drained and restarted while its worker gains and loses partitions.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use n_and_i::{Instant, Lease, Partitions};
use n_and_i_test_support::manual::{INTERVAL, Workers, config};

use self::Step::{Dropped, LeaseEnded, Returned, Started};

/// The group's drain timeout.
const TIME_TO_FINISH: Duration = INTERVAL.saturating_mul(2);
const FOR_EVER: Duration = INTERVAL.saturating_mul(100);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Started,
    LeaseEnded,
    Returned,
    Dropped,
}

/// What the work did and when, with the number of partitions in its lease.
type Record = (Instant, Step, usize);

/// A group with twelve partitions, in which the first worker's work is recorded.
struct Group {
    workers: Workers<Partitions>,
    records: Rc<RefCell<Vec<Record>>>,
}

/// Calls the function when it is dropped.
struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

impl Group {
    /// Returns a stable group of `size` workers. Under the lease that the first worker now has, its
    /// work takes `drain` to return. Under a lease of another size, it returns at once.
    fn settled(size: usize, drain: Duration) -> Self {
        let config = config().with_partitions(12).unwrap().with_standby(Duration::ZERO);
        let mut workers = Workers::new(config.with_time_to_finish(TIME_TO_FINISH));
        let records = Rc::<RefCell<Vec<Record>>>::default();
        let (time, log) = (workers.time.clone(), Rc::clone(&records));
        let work = async move |lease: Lease<Partitions>| {
            let count = lease.partitions().len();
            let record = |step| log.borrow_mut().push((time.reading(), step, count));
            record(Started);
            let unfinished = OnDrop(|| record(Dropped));
            lease.ended().await;
            record(LeaseEnded);
            if count == 12 / size {
                time.sleep_for(drain).await;
            }
            std::mem::forget(unfinished);
            record(Returned);
            Ok(())
        };
        workers.join_loop(|peers| peers.run(work));
        (1..size).for_each(|_| workers.join_without_jobs());
        workers.pass(4 * INTERVAL);
        assert_eq!(
            records.take().last().map(|record| (record.1, record.2)),
            Some((Started, 12 / size))
        );
        Self { workers, records }
    }

    /// Stops one of the other workers, and returns as soon as the first worker has gained from that.
    fn stop(&mut self, worker: usize) {
        let first = self.workers.loops[0].handle.clone();
        let before = first.status().partitions.len();
        self.workers.loops[worker].handle.stop();
        let has_gained = (0..300).any(|_| {
            self.workers.pass(INTERVAL / 100);
            first.status().partitions.len() > before
        });
        assert!(has_gained, "the first worker must gain partitions");
    }

    /// Waits until the group is stable. Returns what the work did, timed from its first step.
    fn steps(&mut self) -> Vec<(Duration, Step, usize)> {
        self.workers.pass(4 * INTERVAL);
        let records = self.records.take();
        let since_first = |at: Instant| at.saturating_duration_since(records[0].0);
        records.iter().map(|&(at, step, count)| (since_first(at), step, count)).collect()
    }
}

#[test]
fn work_drains_after_a_partial_loss_before_it_restarts_on_the_remaining_partitions() {
    for (drain, end) in [(INTERVAL / 4, Returned), (FOR_EVER, Dropped)] {
        let mut group = Group::settled(1, drain);
        group.workers.join_without_jobs();
        let at = drain.min(TIME_TO_FINISH);
        assert_eq!(
            group.steps(),
            [(Duration::ZERO, LeaseEnded, 12), (at, end, 12), (at, Started, 6)]
        );
    }
}

/// A gain revokes nothing, but the old work must not keep the new partitions waiting for ever.
#[test]
fn after_gaining_partitions_old_work_is_dropped_if_it_does_not_drain_in_time() {
    for (drain, end) in [(INTERVAL * 5 / 4, Returned), (FOR_EVER, Dropped)] {
        let mut group = Group::settled(2, drain);
        group.stop(1);
        let at = drain.min(TIME_TO_FINISH);
        assert_eq!(
            group.steps(),
            [(Duration::ZERO, LeaseEnded, 6), (at, end, 6), (at, Started, 12)]
        );
    }
}

#[test]
fn a_second_gain_does_not_postpone_the_deadline_of_old_work() {
    let mut group = Group::settled(4, FOR_EVER);
    group.stop(3);
    group.stop(2);
    let at = TIME_TO_FINISH;
    assert_eq!(
        group.steps(),
        [(Duration::ZERO, LeaseEnded, 3), (at, Dropped, 3), (at, Started, 6)]
    );
}

#[test]
fn only_the_newest_lease_is_worked_on_after_a_long_drain() {
    let at = INTERVAL * 3 / 2;
    let mut group = Group::settled(3, at);
    // The worker gains two partitions, and loses them again before its work has returned.
    group.stop(2);
    group.workers.join_without_jobs();
    assert_eq!(
        group.steps(),
        [(Duration::ZERO, LeaseEnded, 4), (at, Returned, 4), (at, Started, 4)]
    );
}
