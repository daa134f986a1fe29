//! The current code reads the texts that `e2be5b0` stored.
//!
//! Three `partitions::Worker`s wrote each sample in virtual time, through `Table` and `Notes`.
//! Partition `p` had a load of `100 + 10 p` per second.

use std::num::NonZeroU32;
use std::time::Duration;

use n_and_i::partitions::{
    Answer, Notes, Renewed, Request, Says, Table, Terms, View, ViewReply, ViewRequest,
};
use n_and_i::placement::{Cause, Diagnostic, Placer, Summary};
use n_and_i::{Instant, ServerTime, WorkerId};

const TERMS: Terms = Terms { interval_millis: 1000, partitions: 12 };
const IDS: [WorkerId; 3] = [
    WorkerId::from_u128(0x4f1c2a9be07d4356a1b8c3d2e5f60718),
    WorkerId::from_u128(0x9a3e5c7d1b2f48608d7c6b5a49382716),
    WorkerId::from_u128(0x27d8b6f4a0c9413e95f1e2d3c4b5a697),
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
    table: include_str!("../../format-4/no-room-table.txt"),
    notes: include_str!("../../format-4/no-room-notes.txt"),
    time: 1_798_300_120_101_000,
    workers: [(1, Some(2), "0,8"), (2, Some(3), "2,4,7"), (1, Some(4), "1,3,5-6")],
    without_room: 3,
};

/// All work fails on the first worker. Partition 11 has recovered elsewhere, so that worker is on
/// probation. The trial of partitions 2, 5 and 8 has just begun, and lasts 15 seconds.
const TRIAL: Sample = Sample {
    table: include_str!("../../format-4/trial-table.txt"),
    notes: include_str!("../../format-4/trial-notes.txt"),
    time: 1_798_300_138_705_000,
    workers: [(1, Some(5), ""), (1, Some(8), "1-2,4,7-8,10"), (1, None, "0,3,5-6,9,11")],
    without_room: 0,
};

struct Store {
    table: Option<Table>,
    notes: Notes,
    now: ServerTime,
}

impl Store {
    fn open(sample: &Sample) -> Self {
        Self {
            table: Some(sample.table.parse().unwrap()),
            notes: sample.notes.parse().unwrap(),
            now: ServerTime::from_micros(sample.time),
        }
    }

    fn answer(&mut self, request: &ViewRequest) -> ViewReply {
        self.notes.answer(self.table.as_ref(), request, self.now)
    }

    fn view(&mut self) -> View {
        match self.answer(&ViewRequest::Read) {
            ViewReply::View(view) => *view,
            reply => panic!("{reply:?}"),
        }
    }

    /// Renews a lease with an outdated revision, so that the answer carries the assignment.
    fn renew(&mut self, worker: usize, number: u64) -> Renewed {
        let view = self.view();
        let mut request = Request::new(IDS[worker], Says::Stays);
        request.era = Some(view.era);
        request.number = number;
        request.revision = 1;
        request.planned = Some(view.workers[worker].partitions.clone());
        let mut answer = Table::answer(&mut self.table, TERMS, &request, self.now, Some(0));
        self.notes.annotate(self.table.as_ref(), IDS[worker], &mut answer);
        let Answer::Renewed(renewed) = answer else { panic!("{answer:?}") };
        renewed
    }
}

/// Runs the second worker with the current code until it has planned, and returns the new view. The
/// store's clock stands still meanwhile, so no trial or probation may end.
fn plan_again(sample: &Sample) -> View {
    let mut store = Store::open(sample);
    let before = store.view();
    let (weight, limit, owned) = sample.workers[1];
    let mut placer = Placer::new(IDS[1], TERMS, None, NonZeroU32::new(weight))
        .with_max_partitions(limit.and_then(NonZeroU32::new).unwrap());
    let mut diagnostics = Vec::new();
    for second in 0..60 {
        let now = Instant::from_elapsed(Duration::from_secs(second));
        placer.handle_renewal(now, &store.renew(1, 1000 + second), false);
        while let Some(request) = placer.poll_request(now) {
            placer.handle_reply(now, store.answer(&request));
        }
        diagnostics.extend(std::iter::from_fn(|| placer.poll_diagnostic()));
        assert_eq!(placer.planned().unwrap().to_string(), owned);
        assert_eq!(placer.without_room(), sample.without_room);
    }
    assert!(diagnostics.contains(&Diagnostic::FollowsPlan), "{diagnostics:?}");
    assert!(!diagnostics.contains(&Diagnostic::ReplacedDamagedPlan), "{diagnostics:?}");
    let after = store.view();
    assert!(after.plan.stamp > before.plan.stamp, "the worker has planned");
    after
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
        let store = Store::open(&sample);
        assert_eq!(store.table.unwrap().to_string(), sample.table.trim_end());
        assert_eq!(store.notes.to_string(), sample.notes);
    }
}

#[test]
fn workers_keep_their_partitions_limits_and_loads() {
    for sample in [NO_ROOM, TRIAL] {
        let mut store = Store::open(&sample);
        let view = store.view();
        assert_workers(&view, &sample);
        let hottest = Summary::of(&view).hottest;
        assert_eq!(hottest.len() as u32, TERMS.partitions - sample.without_room);
        for entry in hottest {
            assert_eq!(entry.load.round(), f64::from(100 + 10 * entry.partition));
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
    let before = Store::open(&TRIAL).view();
    let after = plan_again(&TRIAL);
    assert_workers(&after, &TRIAL);
    let moves = Summary::of(&after).moves;
    let for_failures = moves.iter().filter(|moved| moved.cause == Cause::Failure);
    assert_eq!(Vec::from_iter(for_failures.map(|moved| moved.partition)), [2, 5, 8, 11]);

    // After a rollback, a released planner must find them where it left them.
    for name in ["suspects=", "trials=", "quarantines=", "probes=", "baselines_since="] {
        let field = |view: &View| {
            view.plan_body.split('&').find(|field| field.starts_with(name)).map(str::to_owned)
        };
        let released = field(&before).unwrap();
        // A suspect's record has the time of the latest plan.
        if name == "suspects=" {
            assert!(field(&after).unwrap().starts_with(&format!("{name}{}:", IDS[0])));
        } else {
            assert_eq!(field(&after), Some(released));
        }
    }
}
