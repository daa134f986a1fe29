//! Takeovers, fencing tokens and the standby queue, request by request.

use std::time::Duration;

use n_and_i_core::partitions::{Answer, PartitionSet, Renewed, Request, Says, Terms};
use n_and_i_core::{ServerTime, WorkerId};

use crate::world::Store;

const PARTITIONS: u32 = 12;

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

struct Worker {
    terms: Terms,
    request: Request,
}

fn worker(id: u128, interval: Duration, says: Says) -> Worker {
    let terms = Terms::new(interval, PARTITIONS).unwrap();
    Worker { terms, request: Request::new(WorkerId::from_u128(id << 64), says) }
}

struct Scene<S> {
    store: S,
    millis: u64,
    server: u128,
}

impl<S: Store> Scene<S> {
    fn new() -> Self {
        Self { store: S::default(), millis: 1_800_000_000_000, server: 1 }
    }

    /// Returns a store and its only member, which owns every partition.
    fn with_owner(interval: Duration) -> (Self, Worker) {
        let mut scene = Self::new();
        let mut owner = worker(1, interval, Says::Stays);
        scene.acquire(&mut owner);
        (scene, owner)
    }

    /// Sends the worker's next request, and applies the answer. A worker that is refused reports in
    /// its next request that the group has been silent, which asks for a takeover.
    fn ask(&mut self, Worker { terms, request }: &mut Worker) -> Answer {
        self.millis += 1;
        request.number += 1;
        let at = ServerTime::from_micros(self.millis * 1_000);
        let answer = self.store.answer(*terms, request, at, Some(self.server));
        request.silent = None;
        match &answer {
            Answer::NewEra { era, .. } => request.era = Some(*era),
            Answer::Renewed(renewed) => request.revision = renewed.revision,
            Answer::Occupied { seen, .. } => request.silent = Some(*seen),
            _ => {}
        }
        answer
    }

    fn renew(&mut self, worker: &mut Worker) -> Renewed {
        if worker.request.era.is_none() {
            self.ask(worker);
        }
        match self.ask(worker) {
            Answer::Renewed(renewed) => renewed,
            other => panic!("{other:?}"),
        }
    }

    /// Takes every partition of a table without members. Returns the fencing token.
    fn acquire(&mut self, worker: &mut Worker) -> i64 {
        worker.request.over = 1;
        let granted = self.renew(worker).has.unwrap();
        assert_eq!(granted.partitions.len(), PARTITIONS);
        granted.token
    }

    fn leave(&mut self, worker: &mut Worker) {
        worker.request.says = Says::Leaves;
        worker.request.returns = PartitionSet::all(PARTITIONS);
        self.renew(worker);
    }

    #[track_caller]
    fn assert_new_era(&mut self, worker: &mut Worker) {
        let before = worker.request.era;
        let answer = self.ask(worker);
        assert_ne!(worker.request.era, before, "{answer:?}");
    }

    #[track_caller]
    fn assert_refused(&mut self, worker: &mut Worker, by: &Worker) {
        let answer = self.ask(worker);
        assert!(
            matches!(answer, Answer::Occupied { terms, .. } if terms == by.terms),
            "{answer:?}"
        );
    }
}

pub fn a_shorter_interval_does_not_expire_a_live_table<S: Store>() {
    let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(30));
    scene.millis += 6_200;
    scene.assert_refused(&mut worker(2, seconds(1), Says::Stays), &owner);
    assert_eq!(scene.renew(&mut owner).has, None);
}

pub fn a_clock_step_does_not_admit_other_terms<S: Store>() {
    let (mut scene, owner) = Scene::<S>::with_owner(seconds(5));
    scene.millis += 31_000;
    let mut newcomer = worker(2, seconds(2), Says::Stays);
    scene.assert_refused(&mut newcomer, &owner);
    scene.acquire(&mut newcomer);
}

pub fn a_reported_token_survives_expiry<S: Store>() {
    const TOKEN: i64 = 1_900_000_000_000;
    for is_refused in [false, true] {
        let (mut scene, owner) = Scene::<S>::with_owner(seconds(5));
        let mut reporter = if is_refused { worker(2, seconds(2), Says::Stays) } else { owner };
        reporter.request.token = TOKEN;
        scene.ask(&mut reporter);
        scene.millis += 31_000;
        assert!(scene.acquire(&mut worker(3, seconds(5), Says::Stays)) > TOKEN);
    }
}

pub fn a_reported_token_survives_data_loss_and_a_clock_step<S: Store>() {
    let mut scene = Scene::<S>::new();
    // The token is from a lost table, and the clock has since stepped back.
    let mut reporter = worker(1, seconds(5), Says::Stays);
    reporter.request.token = 1_900_000_000_000;
    scene.ask(&mut reporter);
    assert!(scene.acquire(&mut worker(2, seconds(5), Says::Stays)) > reporter.request.token);
}

pub fn the_first_renewal_notices_a_restart<S: Store>() {
    // The short outage leaves the renewal on the fast path. The long one starts a grace period.
    for outage_millis in [400, 6_000] {
        let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(5));
        scene.renew(&mut owner);
        scene.millis += outage_millis;
        scene.server += 1;
        let before = owner.request.era;
        scene.ask(&mut owner);
        assert_ne!(owner.request.era, before, "after {outage_millis} ms");

        let request = &mut owner.request;
        (request.revision, request.over) = (0, 0);
        (request.says, request.had) = (Says::Claims, PartitionSet::all(PARTITIONS));
        assert!(!scene.renew(&mut owner).is_filling);
        // The next change needs no watermark, so it waits for no lease.
        scene.leave(&mut owner);
        let granted = scene.renew(&mut worker(2, seconds(5), Says::Stays)).has.unwrap();
        assert_eq!(granted.partitions.len(), PARTITIONS);
    }
}

/// Returns a second member, whose next request reports that the owner's lease has expired.
fn survivor<S: Store>() -> (Scene<S>, Worker) {
    let (mut scene, _) = Scene::<S>::with_owner(seconds(5));
    let mut survivor = worker(2, seconds(5), Says::Stays);
    survivor.request.over = scene.renew(&mut survivor).number;
    (scene, survivor)
}

pub fn only_a_whole_interval_of_silence_suspends_evictions<S: Store>() {
    for (silent_millis, members) in [(4_900, 1), (5_100, 2)] {
        let (mut scene, mut survivor) = survivor::<S>();
        scene.millis += silent_millis;
        assert_eq!(scene.renew(&mut survivor).members, members, "after {silent_millis} ms");
    }
}

/// Checks that an eviction reaches every worker of a large group, also if the group shrinks
/// meanwhile. One request checks at most 200 records, beginning with the newest.
///
/// This is not in [`store_tests!`](crate::store_tests), because PostgreSQL checks all records at
/// once, so its answers differ from the reference table's.
pub fn evict_in_batches<S: Store>() {
    const WORKERS: usize = 204;
    for survivors in [2, WORKERS - 1] {
        let (mut scene, _crashed_owner) = Scene::<S>::with_owner(seconds(5));
        let mut others: Vec<_> =
            (2..).take(WORKERS - 1).map(|id| worker(id, seconds(5), Says::Stays)).collect();
        let over = others.iter_mut().map(|other| scene.renew(other).number).max().unwrap();
        for survivor in &mut others[..survivors] {
            scene.renew(survivor);
        }
        // The first survivor reports the expiry as it leaves. Its vacancy still counts as a member.
        others[0].request.over = over;
        scene.leave(&mut others[0]);
        let members = scene.renew(&mut others[1]).members;
        assert_eq!(members as usize, survivors);
    }
}

pub fn probes_keep_the_table_but_do_not_end_an_outage<S: Store>() {
    let (mut scene, mut survivor) = survivor::<S>();
    let era = survivor.request.era;
    for _ in 0..15 {
        scene.millis += 3_000;
        survivor.request.era = None;
        scene.ask(&mut survivor);
        assert_eq!(survivor.request.era, era);
    }
    assert_eq!(scene.renew(&mut survivor).members, 2);
    scene.millis += 2_500;
    assert_eq!(scene.renew(&mut survivor).members, 1);
}

pub fn a_rollback_that_hides_a_renewal_does_not_admit_other_terms<S: Store>() {
    let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(5));
    let mut newcomer = worker(2, seconds(2), Says::Stays);
    scene.assert_refused(&mut newcomer, &owner);
    let replica = scene.store.state();
    scene.renew(&mut owner);
    scene.store.go_back(&replica);
    scene.server += 1;
    scene.assert_refused(&mut newcomer, &owner);
    scene.acquire(&mut newcomer);
}

pub fn a_rollback_to_an_empty_group_does_not_admit_other_terms<S: Store>() {
    let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(5));
    scene.leave(&mut owner);
    let replica = scene.store.state();
    scene.acquire(&mut worker(2, seconds(5), Says::Stays));
    scene.store.go_back(&replica);
    scene.server += 1;
    for id in [3, 4] {
        scene.assert_refused(&mut worker(id, seconds(2), Says::Stays), &owner);
    }
}

/// The server keeps its id, and gives the lost answer's number out again. The watermark would then
/// expire a lease that has only just begun.
pub fn a_watermark_from_a_lost_answer_reveals_a_rollback<S: Store>() {
    let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(5));
    let snapshot = scene.store.state();
    owner.request.over = scene.renew(&mut owner).number;
    scene.store.go_back(&snapshot);
    scene.assert_new_era(&mut owner);
}

/// The server keeps its id, and the restored table is stable, so the fast path must notice.
pub fn a_plain_renewal_of_a_lost_revision_reveals_a_rollback<S: Store>() {
    let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(5));
    let snapshot = scene.store.state();
    owner.request.returns = PartitionSet::all(1);
    scene.renew(&mut owner);
    owner.request.returns = PartitionSet::new();
    scene.store.go_back(&snapshot);
    scene.assert_new_era(&mut owner);
}

/// Returns a standby that missed its promotion: it sent no request from before the only member left
/// until that member's vacancy had expired.
fn skipped_standby<S: Store>() -> (Scene<S>, Worker) {
    let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(5));
    let mut standby = worker(2, seconds(5), Says::StandsBy);
    assert!(scene.renew(&mut standby).waits);
    scene.millis += 1_500;
    scene.leave(&mut owner);
    scene.millis += 3_000;
    (scene, standby)
}

pub fn a_skipped_standby_joins_a_group_without_members<S: Store>() {
    let (mut scene, mut standby) = skipped_standby::<S>();
    scene.acquire(&mut standby);
}

pub fn a_skipped_standby_is_queued_again<S: Store>() {
    let (mut scene, mut standby) = skipped_standby::<S>();
    let mut member = worker(3, seconds(5), Says::Stays);
    scene.acquire(&mut member);
    assert!(scene.renew(&mut standby).waits);
    scene.leave(&mut member);
    // A later arrival finds no vacancy, because the standby was promoted.
    assert!(scene.renew(&mut worker(4, seconds(5), Says::StandsBy)).waits);
    scene.acquire(&mut standby);
}

pub fn departed_standbys_do_not_fill_the_queue<S: Store>() {
    let (mut scene, _) = Scene::<S>::with_owner(seconds(5));
    for id in 2..5 {
        let mut standby = worker(id, seconds(5), Says::StandsBy);
        assert!(scene.renew(&mut standby).waits);
        scene.leave(&mut standby);
    }
}

pub fn at_most_50_refused_workers_are_listed<S: Store>() {
    let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(5));
    for id in 2..=52 {
        scene.assert_refused(&mut worker(id, seconds(1), Says::Stays), &owner);
    }
    assert_eq!(scene.renew(&mut owner).refused.map(|(count, _)| count), Some(50));
}

pub fn an_expired_refusal_does_not_return_when_the_clock_steps_back<S: Store>() {
    let (mut scene, mut owner) = Scene::<S>::with_owner(seconds(5));
    scene.assert_refused(&mut worker(2, seconds(1), Says::Stays), &owner);
    scene.millis += 13_000;
    scene.renew(&mut owner);
    scene.millis -= 10_000;
    assert_eq!(scene.renew(&mut owner).refused, None);
}
