//! When a worker sends its requests: renewals, polls, retries and probes. The rules are those of
//! `docs/internals/partitions-protocol.md`.

use std::num::NonZeroU32;
use std::time::Duration;

use n_and_i_core::partitions::worker::{Output as WorkerOutput, Settings, Worker};
use n_and_i_core::partitions::{
    Answer, Diagnostic, Granted, Machine, PartitionSet, Renewed, Says, Terms, ViewVersion,
};
use n_and_i_core::{Instant, WorkerId};
use n_and_i_core_support::world::{INTERVAL, terms};

use super::scene::{Scene, owned};

const NANOSECOND: Duration = Duration::from_nanos(1);

#[test]
fn a_member_renews_at_least_four_times_per_interval_and_not_much_more_often() {
    let (mut scene, mut owner) = Scene::with_owner();
    for _ in 0..50 {
        let (pause, request) = scene.await_request(&mut owner);
        assert!((INTERVAL / 5..=INTERVAL / 4).contains(&pause), "{pause:?}");
        scene.deliver(&mut owner, &request);
        assert_eq!(owner.leased_until(), scene.now.saturating_add(2 * INTERVAL));
    }
}

#[test]
fn a_worker_that_waits_for_partitions_polls_half_as_often_in_a_group_of_over_100() {
    for standby_timeout in [Duration::ZERO, 2 * INTERVAL] {
        let (mut scene, _) = Scene::with_owner();
        let mut waiting = scene.start(2, terms(4), standby_timeout);
        for (members, pause) in [(100, INTERVAL / 16), (101, INTERVAL / 8)] {
            let request = scene.request(&mut waiting);
            scene.deliver_changed(&mut waiting, &request, |renewed| renewed.members = members);
            assert_eq!(scene.await_request(&mut waiting).0, pause, "among {members}");
        }
    }
}

#[test]
fn the_backoff_doubles_twice_is_longer_for_persistent_errors_and_ends_with_a_success() {
    let (mut scene, _) = Scene::with_owner();
    // This worker owns nothing, so no last retry cuts its backoff short.
    let mut worker = scene.start(2, terms(4), Duration::ZERO);
    for (is_persistent, first) in [(false, INTERVAL / 32), (true, INTERVAL / 4)] {
        let mut request = scene.request(&mut worker);
        for (attempt, delay) in (1..).zip([first, 2 * first, 4 * first, 4 * first]) {
            worker.handle_failure(scene.now, request.number, is_persistent);
            // A second report of the same failure changes nothing.
            worker.handle_failure(scene.now, request.number, is_persistent);
            let pause;
            (pause, request) = scene.await_request(&mut worker);
            assert_eq!(pause, delay);
            assert_eq!(scene.reports.pop(), Some(Diagnostic::Failed { attempt, delay }));
        }
        scene.deliver(&mut worker, &request);
    }
}

#[test]
fn a_stale_or_invalid_answer_counts_as_a_transient_failure() {
    let mut out_of_range = Renewed::default();
    out_of_range.has = Some(Granted { partitions: PartitionSet::all(5), token: 1 });
    for answer in [Answer::Stale, Answer::Renewed(out_of_range)] {
        let (mut scene, mut owner) = Scene::with_owner();
        let request = scene.request(&mut owner);
        owner.handle_answer(scene.now, request.number, answer);
        let delay = INTERVAL / 32;
        assert_eq!(scene.await_request(&mut owner).0, delay);
        assert_eq!(scene.reports.pop(), Some(Diagnostic::Failed { attempt: 1, delay }));
    }
}

#[test]
fn only_a_timely_answer_to_the_request_in_flight_renews_the_lease() {
    let timeout = INTERVAL / 2;
    for (round_trip, is_abandoned, renews) in [
        (timeout.saturating_sub(NANOSECOND), false, true),
        (timeout, false, false),
        (Duration::ZERO, true, false),
    ] {
        let (mut scene, mut owner) = Scene::with_owner();
        let before = owner.leased_until();
        scene.wait(INTERVAL / 4);
        let request = scene.request(&mut owner);
        assert_eq!(owner.in_flight(), Some(request.number));
        if is_abandoned {
            scene.request(&mut owner);
        }
        scene.wait(round_trip);
        scene.deliver(&mut owner, &request);
        assert_eq!(owner.leased_until() > before, renews, "after {round_trip:?}");
        assert_eq!(owner.in_flight().is_none(), renews);
    }
}

#[test]
fn the_last_retry_is_sent_a_sixteenth_of_an_interval_before_the_drain_window() {
    // A request either hangs, or fails at once with a persistent error.
    for hangs in [true, false] {
        let (mut scene, mut owner) = Scene::with_owner();
        let ends = owner.lease().unwrap().ends;
        let mut time_left = Vec::new();
        while scene.now < ends {
            let (_, request) = scene.await_request(&mut owner);
            assert!(request.era.is_some() || scene.now > ends, "an owner must not probe");
            time_left.push(ends.saturating_duration_since(scene.now));
            if !hangs {
                owner.handle_failure(scene.now, request.number, true);
            }
        }
        // An abandoned request is retried a nanosecond after it has timed out.
        let last_retry = time_left[time_left.len() - 2];
        assert!(last_retry.abs_diff(INTERVAL / 16) <= NANOSECOND, "{time_left:?}");
        let expired = Diagnostic::LeaseExpired { after: INTERVAL * 7 / 4 };
        scene.reports.retain(|report| matches!(report, Diagnostic::LeaseExpired { .. }));
        assert_eq!(scene.reports, [expired]);
        if hangs {
            // A renewal and two retries fit before the last retry.
            assert_eq!(time_left.len(), 5, "{time_left:?}");
        }
    }
}

/// If each change abandoned the request in flight, a series of them could let the lease expire.
#[test]
fn a_change_waits_for_the_request_in_flight_and_is_sent_right_after_its_answer() {
    let drop_plan: fn(&mut Machine, Instant) = |machine, now| machine.handle_plan(now, None);
    for (change, is_urgent) in [
        (drop_plan, true),
        (Machine::handle_drain, true),
        (Machine::handle_finished, true),
        // A worker that shuts down tells the registry together with its release.
        (Machine::handle_leave, false),
    ] {
        let (mut scene, mut owner) = Scene::with_owner();
        owner.handle_plan(scene.now, Some(PartitionSet::all(2)));
        let request = scene.request(&mut owner);
        change(&mut owner, scene.now);
        assert_eq!(scene.poll_request(&mut owner), None);
        scene.deliver(&mut owner, &request);
        if is_urgent {
            assert_eq!(scene.await_request(&mut owner).0, Duration::ZERO);
        }
    }
}

#[test]
fn a_worker_with_an_address_polls_as_eagerly_as_the_group_and_the_round_trip_allow() {
    let millis = Duration::from_millis;
    for (members, round_trip, announces_stop, pause) in [
        (2, millis(1), true, INTERVAL / 256),
        (2, millis(1), false, INTERVAL / 256),
        (50, millis(1), true, millis(50)),
        (2, millis(10), true, millis(40)),
        (2, millis(100), true, INTERVAL / 16),
    ] {
        let (mut scene, owner) = Scene::with_owner();
        let settings = Settings::new(terms(4)).with_standby(Duration::ZERO);
        let settings = settings.with_announced_stop(announces_stop);
        let id = WorkerId::from_u128(2 << 64);
        let mut worker = Worker::new(id, settings.with_address("a:1").unwrap(), scene.now);
        let mut sent = Vec::new();
        while sent.len() < 5 {
            match worker.poll_output() {
                Some(WorkerOutput::Ask(request)) => {
                    sent.push(scene.now);
                    let mut answer = scene.execute(&owner, &request);
                    if let Answer::Renewed(renewed) = &mut answer {
                        renewed.members = members;
                    }
                    scene.wait(round_trip);
                    worker.handle_answer(scene.now, request.number, answer);
                }
                Some(_) => {}
                None => {
                    scene.now = worker.poll_timeout().unwrap();
                    worker.handle_timeout(scene.now);
                }
            }
        }
        assert_eq!(sent[4].saturating_duration_since(sent[3]), round_trip + pause);
    }
}

#[test]
fn a_refused_worker_takes_over_as_soon_as_the_old_leases_have_expired() {
    let (mut scene, _) = Scene::with_owner();
    let mut rival = scene.start(2, Terms::new(INTERVAL, 5).unwrap(), Duration::ZERO);
    let refused_at = scene.now;
    while owned(&rival).is_empty() {
        let (_, request) = scene.await_request(&mut rival);
        scene.deliver(&mut rival, &request);
    }
    assert_eq!(scene.now.saturating_duration_since(refused_at), 2 * INTERVAL * 65 / 64);
}

#[test]
fn the_first_worker_of_a_group_starts_as_soon_as_any_earlier_lease_has_expired() {
    let mut scene = Scene::new(Some(1));
    let start = scene.now;
    let mut first = scene.start(1, terms(4), Duration::ZERO);
    while owned(&first).is_empty() {
        let (_, request) = scene.await_request(&mut first);
        scene.deliver(&mut first, &request);
    }
    assert_eq!(scene.now.saturating_duration_since(start), 2 * INTERVAL * 65 / 64);
}

#[test]
fn a_grant_is_confirmed_after_an_eighth_of_an_interval_if_the_server_hides_data_loss() {
    let mut scene = Scene::with_free_partitions(None);
    let mut successor = scene.start(2, terms(4), Duration::ZERO);
    let (pause, request) = scene.await_request(&mut successor);
    scene.deliver(&mut successor, &request);
    assert_eq!((pause, owned(&successor).len()), (INTERVAL / 8, 4));
}

#[test]
fn a_standby_waits_two_more_intervals_at_most_while_a_worker_is_overdue() {
    let timeout = INTERVAL * 3 / 2;
    for (is_overdue, wait) in [(false, timeout), (true, timeout + 2 * INTERVAL)] {
        let (mut scene, mut owner) = Scene::with_owner();
        let start = scene.now;
        let mut standby = scene.start(2, terms(4), timeout);
        loop {
            let (_, mut request) = scene.await_request(&mut standby);
            if !is_overdue {
                scene.renew(&mut owner);
            }
            // Nobody evicts the overdue worker.
            request.over = 0;
            scene.deliver(&mut standby, &request);
            if scene.table.as_ref().unwrap().members() == 2 {
                break;
            }
            assert!(scene.now < start.saturating_add(wait), "the standby must have joined");
        }
        assert_eq!(scene.now.saturating_duration_since(start), wait);
    }
}

// ---- limits and plans (rules 15 and 11) ----

#[test]
fn a_worker_at_its_limit_releases_an_excess_and_a_later_surplus_without_a_pause() {
    let mut scene = Scene::with_free_partitions(Some(1));
    let [mut limited, mut newcomer] = [2, 3].map(|id| {
        Machine::new(WorkerId::from_u128(id << 64), terms(4), scene.now, INTERVAL, INTERVAL)
            .with_max_partitions(NonZeroU32::new(3).unwrap())
    });
    scene.exchange(&mut limited);
    // One partition has no owner, so the newcomer does not remain a standby.
    scene.exchange(&mut newcomer);
    assert_eq!((owned(&limited).len(), owned(&newcomer).len()), (3, 1));

    scene.renew(&mut limited);
    assert_eq!((owned(&limited).len(), limited.giving().len()), (2, 1));
}

/// Such a registry ignores plans, and would keep granting the unplanned partitions back.
#[test]
fn a_worker_shares_by_count_while_its_registry_has_stopped_offering_a_view() {
    let (mut scene, mut worker) = Scene::with_owner();
    worker.handle_plan(scene.now, Some(PartitionSet::all(1)));
    for (has_view, partitions) in [(true, 1), (false, 4), (true, 1)] {
        for _ in 0..3 {
            worker.handle_finished(scene.now);
            let request = scene.request(&mut worker);
            let version = has_view.then(|| ViewVersion::of("any"));
            scene.deliver_changed(&mut worker, &request, |renewed| renewed.version = version);
        }
        assert_eq!(owned(&worker).len(), partitions);
    }
}

// ---- slow links (rule 18) ----

/// Lets the worker's lease expire, and then fails three requests, none of which is a probe yet.
fn start_probing(scene: &mut Scene, worker: &mut Machine) {
    scene.wait(2 * INTERVAL);
    for _ in 0..3 {
        let (_, request) = scene.await_request(worker);
        assert!(request.era.is_some(), "the worker must not probe yet");
        worker.handle_failure(scene.now, request.number, false);
    }
}

/// Answers each probe after `round_trip`, and returns how many the worker sends before it renews.
/// The answer to that renewal reports two members.
fn count_probes(scene: &mut Scene, worker: &mut Machine, round_trip: Duration) -> u32 {
    let (_, mut request) = scene.await_request(worker);
    let mut probes = 0;
    while request.era.is_none() && probes < 10 {
        probes += 1;
        scene.wait(round_trip);
        scene.deliver(worker, &request);
        let pause;
        (pause, request) = scene.await_request(worker);
        assert_eq!(pause, round_trip.min(INTERVAL / 4));
    }
    scene.deliver_changed(worker, &request, |renewed| renewed.members = 2);
    probes
}

fn renew_among(scene: &mut Scene, worker: &mut Machine, members: u32) {
    let request = scene.request(worker);
    scene.deliver_changed(worker, &request, |renewed| renewed.members = members);
}

#[test]
fn a_worker_renews_again_after_one_quick_probe_or_four_slow_ones_unless_it_was_alone() {
    let quick = INTERVAL * 3 / 8;
    let slow = quick + NANOSECOND;
    for (members, round_trip, probes) in [(2, quick, 1), (2, slow, 4), (1, slow, 1)] {
        let (mut scene, mut worker) = Scene::with_owner();
        renew_among(&mut scene, &mut worker, members);
        start_probing(&mut scene, &mut worker);
        assert_eq!(count_probes(&mut scene, &mut worker, round_trip), probes, "{round_trip:?}");
        assert!(!scene.reports.contains(&Diagnostic::NewEra));
    }
}

#[test]
fn a_worker_that_must_probe_again_within_16_answers_needs_four_probes_in_a_row() {
    let round_trip = INTERVAL / 10;
    for (answers, probes) in [(15, 4), (16, 1)] {
        let (mut scene, mut worker) = Scene::with_owner();
        start_probing(&mut scene, &mut worker);
        count_probes(&mut scene, &mut worker, round_trip);
        (1..answers).for_each(|_| renew_among(&mut scene, &mut worker, 2));
        start_probing(&mut scene, &mut worker);
        if probes > 1 {
            // An answered probe does not count if the next one fails.
            let (_, probe) = scene.await_request(&mut worker);
            scene.deliver(&mut worker, &probe);
            let (_, probe) = scene.await_request(&mut worker);
            worker.handle_failure(scene.now, probe.number, false);
        }
        assert_eq!(count_probes(&mut scene, &mut worker, round_trip), probes, "after {answers}");
    }
}

#[test]
fn a_probing_worker_tells_the_registry_that_it_shuts_down() {
    let (mut scene, mut worker) = Scene::with_owner();
    start_probing(&mut scene, &mut worker);
    worker.handle_leave(scene.now);
    let (_, request) = scene.await_request(&mut worker);
    assert_eq!(request.says, Says::Leaves);
    assert!(matches!(scene.execute(&worker, &request), Answer::Renewed(_)));
}

#[test]
fn a_slow_link_is_reported_once_after_six_slow_failures_and_again_only_after_a_quick_answer() {
    let mut scene = Scene::new(Some(1));
    let id = WorkerId::from_u128(1 << 64);
    let mut worker = Machine::new(id, terms(4), scene.now, Duration::ZERO, INTERVAL);
    let (_, mut request) = scene.await_request(&mut worker);
    // Ends some requests after `round_trip`, and returns how often that reports a slow link.
    let mut reports = |requests: u32, round_trip: Duration, fails: bool| {
        for _ in 0..requests {
            scene.wait(round_trip);
            if fails {
                worker.handle_failure(scene.now, request.number, false);
            } else {
                scene.deliver(&mut worker, &request);
            }
            (_, request) = scene.await_request(&mut worker);
        }
        let slow_link = Diagnostic::SlowLink { timeout: INTERVAL / 2 };
        scene.reports.drain(..).filter(|&report| report == slow_link).count()
    };
    let (fails, succeeds) = (true, false);
    assert_eq!(reports(9, INTERVAL / 9, fails), 0);
    assert_eq!(reports(5, INTERVAL / 8, fails), 0);
    assert_eq!(reports(1, INTERVAL * 2 / 5, succeeds), 0);
    assert_eq!(reports(1, INTERVAL / 8, fails), 1);
    assert_eq!(reports(300, INTERVAL / 8, fails), 0);
    assert_eq!(reports(1, INTERVAL / 8, succeeds), 0);
    assert_eq!(reports(6, INTERVAL / 8, fails), 1);
}
