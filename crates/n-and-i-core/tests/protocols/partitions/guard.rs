//! Tests the guard that keeps ownership exclusive while a group moves from one registry to another.
//! Two in-memory tables play the registries.

use std::time::Duration;

use n_and_i_core::partitions::guard::{Blocked, Check, Guard, Progress, Step};
use n_and_i_core::partitions::{Answer, Era, Request, Says, Table};
use n_and_i_core::{Instant, ServerTime, WorkerId};
use n_and_i_lease_table_tests::world::{INTERVAL, terms};

const WORKER: WorkerId = WorkerId::from_u128(1 << 64);

struct Scene {
    guard: Guard,
    old: Option<Table>,
    old_worker: Request,
    now: Instant,
    reports: Vec<Progress>,
}

impl Scene {
    fn new() -> Self {
        Self {
            guard: Guard::new(WORKER, terms(4), Instant::ORIGIN),
            old: None,
            old_worker: Request::new(WorkerId::from_u128(2 << 64), Says::Stays),
            now: Instant::ORIGIN,
            reports: Vec::new(),
        }
    }

    fn ask_old(&mut self, request: &Request) -> Answer {
        let at = ServerTime::from_micros(1_800_000_000_000_000 + self.now.as_nanos() / 1_000);
        Table::answer(&mut self.old, terms(4), request, at, Some(1))
    }

    fn renew_old_worker(&mut self) {
        self.old_worker.number += 1;
        if let Answer::NewEra { era, .. } = self.ask_old(&self.old_worker.clone()) {
            self.old_worker.era = Some(era);
        }
    }

    /// Returns the last step of a check that starts a quarter of an interval from now.
    fn run(&mut self, check: &mut Check) -> Step {
        self.now = self.now.saturating_add(INTERVAL / 4);
        loop {
            match self.guard.poll_step(self.now, check) {
                Step::Compare => self.guard.handle_comparison(false),
                Step::AskOld(request) => {
                    let answer = self.ask_old(&request);
                    self.guard.handle_old_answer(self.now, check, &answer);
                }
                Step::SleepUntil(at) => self.now = at,
                Step::Report(progress) => self.reports.push(progress),
                last => return last,
            }
        }
    }
}

#[test]
fn during_a_migration_a_worker_may_register_only_while_the_old_group_is_inactive() {
    let mut scene = Scene::new();
    for _ in 0..20 {
        scene.renew_old_worker();
        assert_eq!(scene.run(&mut Check::registration()), Step::Fail(Blocked::OldGroupRuns));
    }
    let silent_since = scene.now;
    while scene.run(&mut Check::registration()) != Step::Register {
        assert!(!scene.guard.may_own());
    }
    let wait = scene.now.saturating_duration_since(silent_since);
    assert!((2 * INTERVAL..2 * INTERVAL + Duration::from_secs(1)).contains(&wait), "{wait:?}");
    assert_eq!(scene.reports, [Progress::Waits, Progress::TookOver]);

    scene.old = None;
    scene.renew_old_worker();
    assert_eq!(scene.run(&mut Check::registration()), Step::Fail(Blocked::OldGroupIsBack));
}

#[test]
fn a_migrating_worker_is_not_told_its_partitions_while_the_old_group_runs() {
    let mut scene = Scene::new();
    let at = ServerTime::from_micros(1);
    let mut request = Request::new(WORKER, Says::Stays);
    let mut new = Some(Table::vacant(terms(4), &request, at, Some(1)));
    request.era = Some(Era::new(WORKER, at));
    scene.renew_old_worker();
    let mut check = Check::lease(request);
    let Step::AskNew(request) = scene.run(&mut check) else { panic!("the worker joins") };
    let answer = Table::answer(&mut new, terms(4), &request, at, Some(1));
    assert!(matches!(&answer, Answer::Renewed(renewed) if renewed.has.is_some()));
    let answer = scene.guard.handle_new_answer(check, answer);
    assert!(matches!(answer, Answer::Renewed(renewed) if renewed.has.is_none()));
}

#[test]
fn during_a_migration_a_request_with_another_partition_count_fails() {
    let mut request = Request::new(WORKER, Says::Stays);
    request.terms = Some(terms(5));
    assert_eq!(Scene::new().run(&mut Check::lease(request)), Step::Fail(Blocked::OtherTerms));
}
