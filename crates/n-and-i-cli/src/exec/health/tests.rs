use super::Input::{Crashed, Gained, Lost, Removed, Running, Stopped, Succeeded};
use super::*;

#[derive(Default)]
struct Worker {
    health: Health,
    now: Instant,
}

impl Worker {
    fn tell(&mut self, id: ProgramId, inputs: &[Input]) {
        for &input in inputs {
            self.health.handle(self.now, id, input);
        }
    }

    fn is_failing_after(&mut self, seconds: u64) -> bool {
        self.now = self.now.saturating_add(Duration::from_secs(seconds));
        self.health.is_failing(self.now)
    }

    fn is_failing_after_idling(&mut self, seconds: u64) -> bool {
        self.health.set_idle(self.now, true);
        self.is_failing_after(seconds)
    }

    /// Lets a program crash after each of several runs. Returns whether the worker is failing.
    fn crash(&mut self, id: ProgramId, times: u32, run_seconds: u64) -> bool {
        for _ in 0..times {
            self.tell(id, &[Running]);
            self.now = self.now.saturating_add(Duration::from_secs(run_seconds));
            self.tell(id, &[Stopped, Crashed]);
        }
        self.is_failing_after(0)
    }
}

#[test]
fn a_worker_is_unhealthy_from_the_third_crash_until_its_program_runs_for_a_minute() {
    for work in [&[][..], &[Gained(0)]] {
        let mut worker = Worker::default();
        worker.tell(None, work);
        assert!(!worker.crash(None, 2, 59));
        assert!(worker.crash(None, 1, 59));
        assert!(worker.is_failing_after(3_600));
        worker.tell(None, &[Running, Stopped]);
        assert!(worker.is_failing_after(3_600));
        worker.tell(None, &[Running]);
        assert!(worker.is_failing_after(59));
        assert!(!worker.is_failing_after(1));
        assert!(!worker.crash(None, 2, 0));
    }
}

#[test]
fn crashes_between_long_or_successful_runs_do_not_add_up() {
    let mut worker = Worker::default();
    worker.tell(None, &[Gained(0)]);
    assert!(!worker.crash(None, 100, 60));
    assert!(worker.crash(None, 2, 0));
    worker.tell(None, &[Running, Succeeded]);
    assert!(!worker.crash(None, 2, 0));
}

#[test]
fn a_program_that_crashed_with_partitions_must_run_with_partitions_to_be_healthy() {
    let mut worker = Worker::default();
    worker.tell(None, &[Gained(0)]);
    assert!(worker.crash(None, 3, 0));
    worker.tell(None, &[Running, Lost(0)]);
    assert!(worker.is_failing_after(3_600));
    worker.tell(None, &[Gained(1)]);
    assert!(worker.is_failing_after(59));
    assert!(!worker.is_failing_after(1));

    // That does not apply to later crashes without partitions.
    worker.tell(None, &[Lost(1)]);
    assert!(worker.crash(None, 3, 0));
    worker.tell(None, &[Running]);
    assert!(!worker.is_failing_after(60));
}

#[test]
fn an_unhealthy_worker_becomes_healthy_after_a_minute_without_partitions() {
    for (id, end) in [(None, Lost(0)), (Some(0), Removed)] {
        let mut worker = Worker::default();
        worker.tell(id, &[Gained(0)]);
        assert!(worker.crash(id, 3, 0));
        worker.tell(id, &[end]);
        assert!(worker.is_failing_after_idling(59));
        assert!(!worker.is_failing_after_idling(1));
        assert!(!worker.crash(id, 2, 0));
        assert!(worker.crash(id, 1, 0));
    }
}

#[test]
fn an_outage_restarts_the_idle_minute_but_a_stopped_program_does_not() {
    let mut worker = Worker::default();
    assert!(worker.crash(None, 3, 0));
    assert!(worker.is_failing_after_idling(59));
    worker.health.set_idle(worker.now, false);
    assert!(worker.is_failing_after(3_600));
    assert!(worker.is_failing_after_idling(59));
    worker.tell(None, &[Stopped]);
    assert!(!worker.is_failing_after_idling(1));
}

#[test]
fn a_program_that_keeps_crashing_on_an_idle_worker_does_not_recover() {
    let mut worker = Worker::default();
    assert!(worker.crash(None, 3, 0));
    for _ in 0..10 {
        assert!(worker.is_failing_after_idling(30));
        worker.tell(None, &[Running]);
        assert!(worker.is_failing_after_idling(59));
        worker.tell(None, &[Crashed]);
    }
}

#[test]
fn with_load_balancing_a_crashing_worker_stays_unhealthy_while_idle_between_retries() {
    let mut worker = Worker::default();
    worker.health.balances_load = true;
    for _ in 0..10 {
        worker.health.set_idle(worker.now, false);
        worker.tell(None, &[Gained(0)]);
        assert!(worker.crash(None, 3, 0));
        worker.tell(None, &[Lost(0), Running]);
        assert!(worker.is_failing_after_idling(16 * 60));
    }
    assert!(!worker.is_failing_after_idling(4 * 60));
}

#[test]
fn a_worker_with_several_programs_fails_only_if_all_keep_crashing() {
    let mut worker = Worker::default();
    worker.tell(Some(0), &[Gained(0)]);
    worker.tell(Some(1), &[Gained(1), Running]);
    assert!(!worker.crash(Some(0), 100, 1));
    assert!(worker.crash(Some(1), 3, 1));

    // Neither the loss of the failing partitions nor the start of another proves anything.
    worker.tell(Some(0), &[Removed]);
    worker.tell(Some(1), &[Removed]);
    assert!(worker.is_failing_after(3_600));
    worker.tell(Some(2), &[Gained(2), Running]);
    assert!(worker.is_failing_after(59));
    assert!(!worker.is_failing_after(1));
}
