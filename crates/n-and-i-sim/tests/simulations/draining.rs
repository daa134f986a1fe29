//! Consumers that finish what they began within its drain window: real drivers in simulated groups.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use n_and_i::{Config, Lease, Reason};
use n_and_i_sim::{Fault, Faults, Member, Plan, Scenario};

use crate::support::seeds;

const INTERVAL: Duration = Duration::from_secs(5);
const TASKS: usize = 24;
/// By pairs and by partitions.
const WAYS: [Option<i32>; 2] = [None, Some(64)];

#[derive(Default)]
struct Log {
    consumers: u32,
    /// Who began each task last.
    began: [Option<u32>; TASKS],
    finished: u64,
    /// How many of them were finished when the lease was over.
    drained: u64,
    /// How many of them somebody else had begun meanwhile.
    disturbed: u64,
}

impl Log {
    fn finish<S>(&mut self, task: usize, consumer: u32, lease: &Lease<S>) {
        self.finished += 1;
        self.drained += u64::from(!lease.is_live());
        self.disturbed += u64::from(self.began[task] != Some(consumer));
    }
}

/// Starts all owned tasks and finishes them later, optionally ignoring the drain deadline.
async fn work<S>(
    mut member: Member<S>,
    owns: fn(&Lease<S>, usize) -> bool,
    log: Rc<RefCell<Log>>,
    careful: bool,
) {
    log.borrow_mut().consumers += 1;
    let consumer = log.borrow().consumers;
    let mut pause = 1;
    while let Some(change) = member.peers.next().await {
        let Some(lease) = change.lease() else { continue };
        while lease.is_live() {
            let tasks: Vec<_> = (0..TASKS).filter(|&task| owns(&lease, task)).collect();
            for &task in &tasks {
                log.borrow_mut().began[task] = Some(consumer);
            }
            pause = pause * 7 % 19;
            member.time.sleep(INTERVAL / 20 * pause).await;
            if !careful || lease.may_finish() {
                for &task in &tasks {
                    log.borrow_mut().finish(task, consumer, &lease);
                }
            }
        }
    }
}

/// Whether a consumer checks its lease before it finishes a task.
#[derive(Clone, Copy, PartialEq)]
enum Consumer {
    Careful,
    Careless,
}

fn rehearse(faults: &Faults, partitions: Option<i32>, seed: u64, consumer: Consumer) -> Log {
    let careful = consumer == Consumer::Careful;
    let log = Rc::new(RefCell::new(Log::default()));
    let log_of = || Rc::clone(&log);
    let scenario = Scenario::new(4, faults.clone()).with_intervals(200);
    let config = Config::new("feed-reader", INTERVAL).unwrap();
    let rehearsal = if let Some(count) = partitions {
        let config = config.with_partitions(count).unwrap();
        scenario.rehearse(&config, seed, |member| {
            work(member, |lease, task| lease.owns_key(task.to_le_bytes()), log_of(), careful)
        })
    } else {
        scenario.rehearse(&config, seed, |member| {
            work(member, |lease, task| lease.owns(task as u64), log_of(), careful)
        })
    };
    assert_eq!(rehearsal.violation, None, "SEED={seed}\n{}", rehearsal.trace);
    log.take()
}

#[test]
fn a_job_that_ends_within_the_drain_window_overlaps_no_other_owner() {
    let mut mixed = Faults::all();
    mixed.mixed_gaps = true;
    for faults in [Faults::all(), mixed] {
        for partitions in WAYS {
            for seed in seeds(30) {
                let log = rehearse(&faults, partitions, seed, Consumer::Careful);
                assert!(log.finished > 2_000, "SEED={seed}: {} finished", log.finished);
                assert!(log.drained > 20, "SEED={seed}: {} after a lease", log.drained);
                assert_eq!(log.disturbed, 0, "{partitions:?}, SEED={seed}");
            }
        }
    }
}

#[test]
fn a_consumer_that_ignores_the_drain_deadline_is_caught() {
    let faults = Faults::only(Fault::LongStall).with(Fault::Crash, 0.1);
    for partitions in WAYS {
        let disturbed =
            seeds(20).map(|seed| rehearse(&faults, partitions, seed, Consumer::Careless).disturbed);
        assert!(disturbed.sum::<u64>() > 0, "{partitions:?}");
    }
}

#[test]
#[ignore = "long run in virtual time"]
fn partitions_finish_more_jobs_than_pairs_while_workers_join() {
    let finished = |partitions| {
        let faults = Faults::only(Fault::Join).with(Fault::Join, 0.1);
        seeds(5)
            .map(|seed| rehearse(&faults, partitions, seed, Consumer::Careful).finished)
            .sum::<u64>()
    };
    let [pairs, partitions] = WAYS.map(finished);
    assert!(pairs + pairs / 50 < partitions, "{pairs}, {partitions}");
}

#[test]
fn a_restarted_worker_drains_after_its_successor_has_started() {
    let places = RefCell::new(Vec::new());
    let drained = Rc::new(RefCell::new(0));
    let scenario = Scenario::new(3, Faults::none()).with_intervals(14 + 100);
    let scenario = scenario.with_plan(Plan::RollingRestart, 5.0).expect("a good distance");
    let config = Config::new("feed-reader", INTERVAL).unwrap().with_partitions(12).unwrap();
    let rehearsal = scenario.rehearse(&config, 1, |mut member| {
        places.borrow_mut().push(member.place);
        let drained = Rc::clone(&drained);
        async move {
            while let Some(change) = member.peers.next().await {
                if change.reason() == Some(Reason::Stopped) {
                    change.drain_window().expect("something was lost").closed().await;
                    *drained.borrow_mut() += 1;
                }
            }
        }
    });
    assert_eq!(rehearsal.violation, None);
    assert_eq!((places.borrow().len(), *drained.borrow()), (3 + 20, 20));
    // Two places in turn for one worker.
    assert_eq!(places.borrow().iter().max(), Some(&3));
}
