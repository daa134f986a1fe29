//! The deadlines and fencing tokens of jobs. The worker starts as 1 of 3, which has the tasks 1 and
//! 4. Of these, 1 of 4 has only task 1.

use n_and_i_core::{HandOffReply, Job, News};

use super::support::{INTERVAL, Worker, at, counted, in_millis, just_before, pair};

fn begin(worker: &Worker, task: u64) -> Job {
    worker.machine.begin_job(worker.now, task).expect("the worker owns the task")
}

fn deadline(worker: &Worker, job: &mut Job) -> u64 {
    in_millis(worker.machine.deadline(worker.now, job))
}

/// Starts a graceful shutdown for which a standby waits.
fn leave(worker: &mut Worker, now: u64) {
    announce(worker, now, News::Announced { is_awaited: true });
}

fn announce(worker: &mut Worker, now: u64, news: News) {
    worker.input_at(now, n_and_i_core::Machine::handle_leave);
    let reply = HandOffReply { at: worker.server_time(), news };
    worker.input_at(now, |machine, now| {
        machine.handle_hand_off(now, machine.in_flight().unwrap(), reply).unwrap();
    });
}

#[test]
fn the_fencing_token_is_the_start_in_milliseconds_of_the_leases_first_interval() {
    let mut worker = Worker::settled();
    worker.register(counted(1, 3));
    let token = i64::try_from(102 * INTERVAL).unwrap();
    assert_eq!(worker.machine.lease().unwrap().token(), token);
    assert_eq!(begin(&worker, 1).token(), token);
}

#[test]
fn a_job_begins_only_under_a_live_lease_on_its_task() {
    let machine = Worker::settled().machine;
    assert!(machine.begin_job(just_before(at(3_700)), 4).is_some());
    assert_eq!(machine.begin_job(at(3_700), 4), None);
    assert_eq!(machine.begin_job(at(2_500), 5), None);
    assert_eq!(machine.begin_pair_job(at(3_700)), None);
    assert_eq!(Worker::start_at(400).machine.begin_job(at(400), 0), None);
}

#[test]
fn renewals_extend_a_job_that_never_checked_its_deadline() {
    let mut worker = Worker::settled();
    let mut job = begin(&worker, 4);
    assert_eq!(deadline(&worker, &mut job.clone()), 3_925);
    worker.register_all([counted(1, 3); 5]);
    assert!(worker.machine.is_live(worker.now, &mut job));
    assert_eq!(deadline(&worker, &mut job), 8_925);
}

#[test]
fn a_job_outlives_an_expiry_until_the_drain_deadline() {
    let mut worker = Worker::settled();
    let mut job = begin(&worker, 4);
    worker.sleep_until(3_800);
    assert!(!worker.machine.is_live(worker.now, &mut job));
    assert!(worker.machine.may_finish(just_before(at(3_925)), &mut job));
    assert!(!worker.machine.may_finish(at(3_925), &mut job));
}

#[test]
fn a_rebalance_ends_only_the_jobs_that_lose_a_task() {
    let mut worker = Worker::settled();
    let [mut kept, mut lost] = [1, 4].map(|task| begin(&worker, task));
    let (whole, mut batch) = worker.machine.begin_pair_job(worker.now).unwrap();
    assert_eq!(whole, pair(1, 3));
    worker.register_all([counted(1, 3), counted(1, 4)]);
    assert_eq!(worker.machine.begin_pair_job(worker.now), None);
    for job in [&mut lost, &mut batch] {
        assert_eq!(deadline(&worker, job), 4_925, "the last renewal counts");
        assert!(!worker.machine.is_live(worker.now, job));
    }
    assert!(worker.machine.is_live(worker.now, &mut kept));
    assert_eq!(deadline(&worker, &mut kept), 5_925);

    worker.register(counted(1, 4));
    assert!(worker.machine.is_live(worker.now, &mut kept));
    assert!(!worker.machine.may_finish(worker.now, &mut lost));
    assert!(!worker.machine.may_finish(worker.now, &mut batch));
}

#[test]
fn an_old_job_is_not_revived_when_its_worker_loses_and_regains_the_task() {
    // The lease goes to another share and back, or it ends and is granted again.
    for away in [counted(1, 4), counted(1, None)] {
        let mut worker = Worker::settled();
        let mut blocked = begin(&worker, 4);
        worker.register_all([away, counted(1, 3), counted(1, 3)]);
        assert!(begin(&worker, 4).token() > blocked.token());
        assert_eq!(deadline(&worker, &mut blocked), 3_925);
        assert!(!worker.machine.is_live(worker.now, &mut blocked));
    }
}

#[test]
fn a_shutdown_extends_jobs_by_at_most_one_and_a_half_intervals() {
    let mut worker = Worker::settled();
    let mut job = begin(&worker, 4);
    leave(&mut worker, 3_000);
    assert_eq!(worker.machine.begin_job(worker.now, 1), None);
    assert!(!worker.machine.is_live(worker.now, &mut job));
    assert_eq!(deadline(&worker, &mut job), 3_925);
    assert_eq!(worker.machine.drain_until(), Some(at(3_925)));
    worker.register(counted(1, 3));
    assert_eq!(deadline(&worker, &mut job), 4_500);
    assert_eq!(worker.machine.drain_until(), Some(at(4_500)));
    worker.register(counted(1, 3));
    assert!(!worker.machine.may_finish(worker.now, &mut job));
}

#[test]
fn a_job_keeps_its_last_renewal_if_one_reply_starts_both_a_rebalance_and_the_drain() {
    let mut worker = Worker::settled();
    let mut job = begin(&worker, 4);
    worker.register(counted(1, 3));
    // Without a standby, the worker works on until its next registration.
    announce(&mut worker, 4_100, News::Announced { is_awaited: false });
    worker.register(counted(1, 4));
    assert_eq!(worker.machine.lease(), None);
    assert_eq!(deadline(&worker, &mut job), 4_925);
}

#[test]
fn a_rebalance_does_not_revive_a_job_that_a_shutdown_has_ended() {
    let mut worker = Worker::settled();
    let mut job = begin(&worker, 4);
    leave(&mut worker, 3_000);
    worker.register(counted(1, 3));
    worker.await_request();
    assert!(!worker.machine.may_finish(worker.now, &mut job));
    worker.register(counted(1, 4));
    assert!(!worker.machine.may_finish(worker.now, &mut job));
}

#[test]
fn a_hand_off_ends_every_job_but_a_plain_stop_does_not() {
    let mut worker = Worker::settled();
    let mut job = begin(&worker, 4);
    let mut stopped = worker.clone();
    stopped.stop(at(3_000));
    assert_eq!(deadline(&stopped, &mut job), 3_925);

    leave(&mut worker, 3_000);
    worker.input_at(3_100, n_and_i_core::Machine::handle_drained);
    assert!(worker.machine.left().is_some());
    assert!(!worker.machine.may_finish(worker.now, &mut job));
}
