//! Tests the guard that keeps ownership exclusive while a group moves from one registry to another.
//! Two in-memory tables play the registries.

use std::time::Duration;

use n_and_i_core::partitions::guard::{Blocked, Check, Guard, Location, Locator, Progress, Step};
use n_and_i_core::partitions::{
    Answer, Era, Granted, Note, PartitionSet, Phase, Renewed, Request, Says, Seen, Table, Terms,
    View, ViewReply, ViewVersion, WorkerView,
};
use n_and_i_core::{Instant, ServerTime, WorkerId};
use n_and_i_core_support::world::{INTERVAL, terms};

const WORKER: WorkerId = WorkerId::from_u128(1 << 64);

struct Scene {
    guard: Guard,
    old: Option<Table>,
    old_worker: Request,
    now: Instant,
    /// The time before each check.
    pause: Duration,
    /// How long the old registry's answers take.
    latency: Duration,
    reports: Vec<Progress>,
}

impl Scene {
    fn new() -> Self {
        Self {
            guard: Guard::new(WORKER, terms(4), Instant::ORIGIN),
            old: None,
            old_worker: Request::new(WorkerId::from_u128(2 << 64), Says::Stays),
            now: Instant::ORIGIN,
            pause: INTERVAL / 4,
            latency: Duration::ZERO,
            reports: Vec::new(),
        }
    }

    /// Returns a guard that has just taken over. Another guard owns the one partition of the guards'
    /// group, so this guard cannot end a recovery from data loss by claiming that partition.
    fn taken_over() -> Self {
        let mut scene = Self::new();
        let mut other = Request::new(WorkerId::from_u128(3 << 64), Says::Stays);
        other.terms = Some(Guard::old_terms(terms(4)));
        let Answer::NewEra { era, number, .. } = scene.ask_old(&other) else {
            panic!("the table must be new");
        };
        (other.era, other.over) = (Some(era), number);
        scene.ask_old(&other);
        assert_eq!(scene.count_blocked_checks(), 0);
        scene
    }

    /// Runs checks until the worker may register, and returns how many have failed.
    fn count_blocked_checks(&mut self) -> usize {
        let blocked = (0..20).position(|_| self.run(&mut Check::registration()) == Step::Register);
        blocked.expect("the guard must take over")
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

    /// Returns the last step of a check that starts after the pause.
    fn run(&mut self, check: &mut Check) -> Step {
        self.now = self.now.saturating_add(self.pause);
        loop {
            match self.guard.poll_step(self.now, check) {
                Step::Compare => self.guard.handle_comparison(false),
                Step::AskOld(request) => {
                    let answer = self.ask_old(&request);
                    self.now = self.now.saturating_add(self.latency);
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

/// A worker with pairs renews its guard only once per interval. The old registry takes such a gap
/// for an outage, and never ends its recovery, so the guard must time the old leases itself.
#[test]
fn after_data_loss_a_guard_waits_for_old_leases_of_any_interval_on_a_slow_clock() {
    // The old leases last 2 or 4 intervals, and 1.5 % longer by the guard's clock.
    for (old_interval, pause_percent, blocked) in
        [(1, 101, 3), (1, 102, 2), (2, 101, 5), (2, 102, 4)]
    {
        let mut scene = Scene::new();
        scene.old_worker.terms = Some(Terms::new(old_interval * INTERVAL, 4).unwrap());
        scene.renew_old_worker();
        scene.run(&mut Check::registration());
        scene.old = None;
        scene.pause = INTERVAL * pause_percent / 100;
        assert_eq!(scene.count_blocked_checks(), blocked, "{old_interval}, {pause_percent}");
    }
}

#[test]
fn data_loss_in_the_old_registry_blocks_a_worker_only_if_an_old_worker_may_have_got_in() {
    let mut uninterrupted = Scene::taken_over();
    uninterrupted.old = None;
    assert_eq!(uninterrupted.count_blocked_checks(), 0);

    let mut expired = Scene::taken_over();
    expired.now = expired.now.saturating_add(2 * INTERVAL);
    expired.old = None;
    assert_eq!(expired.count_blocked_checks(), 9);

    // An old worker is first after one loss, and a second loss deletes its table.
    let mut refused = Scene::taken_over();
    refused.old = None;
    refused.renew_old_worker();
    refused.run(&mut Check::registration());
    refused.old = None;
    assert_eq!(refused.count_blocked_checks(), 9);
}

#[test]
fn an_answer_that_arrives_after_the_guards_lease_has_expired_lets_no_request_pass() {
    let mut scene = Scene::taken_over();
    scene.latency = 2 * INTERVAL;
    assert_eq!(scene.run(&mut Check::registration()), Step::Fail(Blocked::OldGroupIsBack));
}

#[test]
fn a_lease_is_never_renewed_in_the_new_registry_while_the_old_group_runs() {
    for (says, revision) in [(Says::Stays, 1), (Says::Claims, 0)] {
        for was_refused in [false, true] {
            let mut scene = Scene::new();
            scene.renew_old_worker();
            let mut request = Request::new(WORKER, says);
            request.revision = revision;
            if was_refused {
                let refusal = Answer::Occupied { terms: terms(5), is_older: false, seen: Seen(1) };
                let _ = scene.guard.handle_new_answer(Check::lease(request.clone()), refusal);
            }
            assert_eq!(scene.run(&mut Check::lease(request)), Step::Fail(Blocked::OldGroupIsBack));
        }
    }
}

#[test]
fn a_check_sleeps_for_an_imminent_takeover_and_fails_if_it_is_polled_too_soon() {
    for sleeps in [true, false] {
        let mut scene = Scene::new();
        scene.renew_old_worker();
        scene.run(&mut Check::registration());
        scene.now = scene.now.saturating_add(2 * INTERVAL);
        let mut check = Check::registration();
        let Step::AskOld(request) = scene.guard.poll_step(scene.now, &mut check) else {
            panic!("the guard must ask the old registry");
        };
        let answer = scene.ask_old(&request);
        scene.guard.handle_old_answer(scene.now, &mut check, &answer);
        let Step::SleepUntil(until) = scene.guard.poll_step(scene.now, &mut check) else {
            panic!("the guard must sleep");
        };
        if sleeps {
            scene.pause = until.saturating_duration_since(scene.now);
            assert!(scene.pause <= INTERVAL / 16);
            assert_eq!(scene.run(&mut check), Step::Register);
        } else {
            let step = scene.guard.poll_step(scene.now, &mut check);
            assert_eq!(step, Step::Fail(Blocked::OldGroupRuns));
        }
    }
}

/// If the guard stopped renewing, old workers could start while this worker still drains.
#[test]
fn a_guard_stops_renewing_only_if_its_worker_is_drained_has_no_partition_and_blocks_others() {
    for (is_drained, says, assigned, is_contested, renews) in [
        (true, Says::Leaves, 0, true, false),
        (false, Says::Leaves, 0, true, true),
        (true, Says::Claims, 0, true, true),
        (true, Says::Leaves, 1, true, true),
        (true, Says::Leaves, 0, false, true),
    ] {
        let mut scene = Scene::taken_over();
        if is_contested {
            scene.renew_old_worker();
        }
        let mut request = Request::new(WORKER, Says::Stays);
        let mut check = Check::lease(request.clone());
        scene.run(&mut check);
        let mut renewed = Renewed::default();
        renewed.has = Some(Granted { partitions: PartitionSet::all(assigned), token: 1 });
        let _ = scene.guard.handle_new_answer(check, Answer::Renewed(renewed));

        (request.is_drained, request.says) = (is_drained, says);
        let step = scene.guard.poll_step(scene.now, &mut Check::lease(request));
        assert_eq!(matches!(step, Step::AskOld(_)), renews, "{step:?}");
    }
}

/// Sends a request to the `new` registry through these guards, each of which waits for an old group.
fn ask_through(guards: &mut [Scene], new: &mut Option<Table>, request: &Request) -> Answer {
    let [scene, inner @ ..] = guards else {
        return Table::answer(new, terms(4), request, ServerTime::from_micros(1), Some(1));
    };
    scene.renew_old_worker();
    let mut check = Check::lease(request.clone());
    let Step::AskNew(request) = scene.run(&mut check) else { panic!("the request must pass") };
    let answer = ask_through(inner, new, &request);
    scene.guard.handle_new_answer(check, answer)
}

#[test]
fn a_waiting_worker_gives_up_its_surplus_and_leaves_nothing_behind_in_the_new_registry() {
    // With two guards, the group moves from two places at once.
    for guards in [1, 2] {
        let mut guards: Vec<_> = (0..guards).map(|_| Scene::new()).collect();
        let at = ServerTime::from_micros(1);
        let mut waiting = Request::new(WORKER, Says::Stays);
        let mut new = Some(Table::vacant(terms(4), &waiting, at, Some(1)));
        waiting.era = Some(Era::new(WORKER, at));
        let mut other = waiting.clone();
        other.worker = WorkerId::from_u128(4 << 64);
        // Each step has the waiting worker's intent and requests, and what the other one then owns.
        for (says, requests, expected) in
            [(Says::Stays, 2, 0), (Says::Stays, 3, 2), (Says::Leaves, 1, 4)]
        {
            waiting.says = says;
            for _ in 0..requests {
                waiting.number += 1;
                let answer = ask_through(&mut guards, &mut new, &waiting);
                assert!(matches!(answer, Answer::Renewed(renewed) if renewed.has.is_none()));
            }
            other.number += 1;
            other.planned = Some(PartitionSet::all(4));
            let Answer::Renewed(renewed) = ask_through(&mut [], &mut new, &other) else {
                panic!("the other worker must be a member");
            };
            assert_eq!(renewed.has.unwrap().partitions.len(), expected);
        }
    }
}

/// Returns a view of the old registry that lists one worker.
fn old_view(interval_millis: u32, partitions: u32) -> View {
    let terms = Terms { interval_millis, partitions };
    let mut view = View::new(ViewVersion::of("old"), terms, ServerTime::from_micros(0));
    view.workers.push(WorkerView::new(WORKER, Phase::Member));
    view
}

#[test]
fn a_lookup_uses_the_old_registry_only_while_it_lists_live_workers_that_are_not_guards() {
    let new_terms = Terms { interval_millis: 4_999, partitions: 4 };
    let [mut idle, mut expired, mut empty] = [(); 3].map(|()| old_view(5_000, 4));
    idle.at = ServerTime::from_micros(30_000_000);
    expired.at = ServerTime::from_micros(30_000_001);
    empty.workers.clear();
    let mut with_address = old_view(3_001, 1);
    with_address.workers[0].note = Some(Note::new(1, "").unwrap());
    for (view, location) in [
        (idle, Location::Old),
        (expired, Location::New),
        (empty, Location::New),
        // The guards of this group, and of a group with another interval.
        (old_view(5_000, 1), Location::New),
        (old_view(3_001, 1), Location::New),
        // Real groups that resemble guards.
        (with_address, Location::Old),
        (old_view(3_000, 1), Location::Old),
        (old_view(4_999, 1), Location::Old),
    ] {
        let mut locator = Locator::default();
        let mut locate = |reply| locator.locate(new_terms, Some(&reply), false);
        assert_eq!(locate(ViewReply::View(Box::new(view.clone()))), location, "{view:?}");
        assert_eq!(locate(ViewReply::Version(view.version)), location, "{view:?}");
        // After a change, the old workers may be back, so the reader must read their view.
        assert_eq!(locate(ViewReply::Version(ViewVersion::of("changed"))), Location::Old);
    }
}
