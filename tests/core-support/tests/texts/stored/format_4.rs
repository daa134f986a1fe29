//! Limits and trials in notes and plans.
//!
//! Three `partitions::Worker`s wrote each sample in virtual time, through `Table` and `Notes`.
//! Partition `p` had a load of `100 + 10 p` per second.

use std::num::NonZeroU32;

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::placement::{Cause, Placer, Summary};
use n_and_i_core::partitions::{Terms, View};

use super::Store;

const TERMS: Terms = Terms { interval_millis: 1000, partitions: 12 };
const IDS: [WorkerId; 3] = [
    WorkerId::from_u128(0x4f1c_2a9b_e07d_4356_a1b8_c3d2_e5f6_0718),
    WorkerId::from_u128(0x9a3e_5c7d_1b2f_4860_8d7c_6b5a_4938_2716),
    WorkerId::from_u128(0x27d8_b6f4_a0c9_413e_95f1_e2d3_c4b5_a697),
];

struct Sample {
    table: &'static str,
    notes: &'static str,
    /// Just after the last request, in microseconds.
    time: u64,
    /// Each worker's weight, limit and partitions.
    workers: [(u32, Option<u32>, &'static str); 3],
    without_room: u32,
}

/// The limits leave three partitions unowned.
const NO_ROOM: Sample = Sample {
    table: include_str!("../../../../stored/format-4/no-room-table.txt"),
    notes: include_str!("../../../../stored/format-4/no-room-notes.txt"),
    time: 1_798_300_120_101_000,
    workers: [(1, Some(2), "0,8"), (2, Some(3), "2,4,7"), (1, Some(4), "1,3,5-6")],
    without_room: 3,
};

/// All work fails on the first worker. Partition 11 has recovered elsewhere, so that worker is on
/// probation. The trial of partitions 2, 5 and 8 has just begun, and lasts 15 seconds.
const TRIAL: Sample = Sample {
    table: include_str!("../../../../stored/format-4/trial-table.txt"),
    notes: include_str!("../../../../stored/format-4/trial-notes.txt"),
    time: 1_798_300_138_705_000,
    workers: [(1, Some(5), ""), (1, Some(8), "1-2,4,7-8,10"), (1, None, "0,3,5-6,9,11")],
    without_room: 0,
};

impl Sample {
    fn open(&self) -> Store {
        Store::open(self.table, self.notes, self.time)
    }
}

/// Lets the second worker plan with the current code, and returns the new view.
fn plan_again(sample: &Sample) -> View {
    let (weight, limit, owned) = sample.workers[1];
    let placer = Placer::new(IDS[1], TERMS, None, NonZeroU32::new(weight))
        .with_max_partitions(limit.and_then(NonZeroU32::new).unwrap());
    sample.open().plan(placer, |_, placer| {
        assert_eq!(placer.planned().unwrap().to_string(), owned);
        assert_eq!(placer.without_room(), sample.without_room);
    })
}

fn assert_workers(view: &View, sample: &Sample) {
    let summary = Summary::of(view);
    assert!(summary.is_planned);
    assert_eq!(summary.without_room, sample.without_room);
    assert_eq!(summary.workers.len(), IDS.len());
    for (index, (weight, limit, owned)) in sample.workers.into_iter().enumerate() {
        let worker = &summary.workers[index];
        assert_eq!(worker.id, IDS[index]);
        assert_eq!(worker.weight, Some(weight));
        assert_eq!(worker.max_partitions, limit);
        assert_eq!(worker.planned.as_ref().unwrap().to_string(), owned);
        assert_eq!(view.workers[index].partitions.to_string(), owned);
    }
}

#[test]
fn the_texts_are_written_back_unchanged_for_a_rollback() {
    for sample in [NO_ROOM, TRIAL] {
        let store = sample.open();
        assert_eq!(store.table.unwrap().to_string(), sample.table.trim_end());
        assert_eq!(store.notes.to_string(), sample.notes);
    }
}

#[test]
fn workers_keep_their_partitions_limits_and_loads() {
    for sample in [NO_ROOM, TRIAL] {
        let mut store = sample.open();
        let view = store.view();
        assert_workers(&view, &sample);
        let hottest = Summary::of(&view).hottest;
        assert_eq!(u32::try_from(hottest.len()).unwrap(), TERMS.partitions - sample.without_room);
        for entry in hottest {
            let expected = f64::from(100 + 10 * entry.partition);
            assert!((entry.load - expected).abs() < 0.5, "{entry:?}");
        }
        let assigned = store.renew(2, 1000).has.unwrap().partitions;
        assert_eq!(assigned.to_string(), sample.workers[2].2);
    }
}

#[test]
fn a_current_planner_keeps_the_limits() {
    assert_workers(&plan_again(&NO_ROOM), &NO_ROOM);
}

#[test]
fn a_current_planner_continues_the_trial_and_the_probation() {
    let before = TRIAL.open().view();
    let after = plan_again(&TRIAL);
    assert_workers(&after, &TRIAL);
    let moves = Summary::of(&after).moves;
    let for_failures = moves.iter().filter(|moved| moved.cause == Cause::Failure);
    assert_eq!(for_failures.map(|moved| moved.partition).collect::<Vec<_>>(), [2, 5, 8, 11]);

    // After a rollback, an older planner must find them where it left them.
    for name in ["suspects=", "trials=", "quarantines=", "probes=", "baselines_since="] {
        let field = |view: &View| {
            view.plan_body.split('&').find(|field| field.starts_with(name)).map(str::to_owned)
        };
        let stored = field(&before).unwrap();
        // A suspect's record has the time of the latest plan.
        if name == "suspects=" {
            assert!(field(&after).unwrap().starts_with(&format!("{name}{}:", IDS[0])));
        } else {
            assert_eq!(field(&after), Some(stored));
        }
    }
}
