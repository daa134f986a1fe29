//! What a `Machine` tells its caller and the registry.

use std::time::Duration;
use std::{iter, mem};

use n_and_i_core::partitions::{Diagnostic, Machine, Output, PartitionSet, Reason};
use n_and_i_core_support::world::{INTERVAL, terms};

use super::scene::{Scene, owned};

#[test]
fn each_new_deadline_is_output_once_and_last() {
    let (mut scene, mut owner) = Scene::with_owner();
    scene.sleep(&mut owner);
    let outputs: Vec<_> = iter::from_fn(|| owner.poll_output()).take(3).collect();
    let timeout = Output::ScheduleAt(scene.now.saturating_add(INTERVAL / 2));
    assert!(matches!(&outputs[..], [Output::Ask(_), last] if *last == timeout), "{outputs:?}");
}

#[test]
fn a_worker_says_why_it_owns_nothing() {
    let (mut scene, mut worker) = Scene::with_owner();
    let mut rival = scene.start(2, terms(4), Duration::ZERO);
    assert_eq!(scene.reasons, [], "a worker that starts must not report a rebalance");

    let request = scene.request(&mut worker);
    scene.deliver_changed(&mut worker, &request, |renewed| renewed.give = 0);
    worker.handle_announced_drain(scene.now);
    scene.renew_for(2 * INTERVAL, &mut [&mut worker, &mut rival]);
    assert_eq!(mem::take(&mut scene.reasons), [Reason::Drained]);

    worker.handle_resume(scene.now);
    scene.poll_request(&mut worker);
    assert_eq!(mem::take(&mut scene.reasons), [Reason::Rebalancing]);

    rival.handle_plan(scene.now, Some(PartitionSet::new()));
    scene.renew(&mut rival);
    assert_eq!(mem::take(&mut scene.reasons), [Reason::Rebalancing, Reason::NoPartition]);

    rival.handle_finished(scene.now);
    scene.exchange(&mut rival);
    scene.renew_until_owner(&mut worker);
    worker.handle_stop(scene.now);
    scene.poll_request(&mut worker);
    assert_eq!(scene.reasons, [Reason::Stopped]);
}

#[test]
fn a_standby_reports_each_step_once_and_a_hand_over_only_if_it_was_promoted() {
    let events = |scene: &mut Scene| -> Vec<_> {
        let is_event = |report: &Diagnostic| !matches!(report, Diagnostic::Renewed { .. });
        scene.reports.drain(..).filter(is_event).collect()
    };
    let leave = |scene: &mut Scene, worker: &mut Machine| {
        worker.handle_leave(scene.now);
        worker.handle_finished(scene.now);
        scene.exchange(worker);
        events(scene)
    };
    let (mut scene, mut owner) = Scene::with_owner();
    assert_eq!(events(&mut scene), []);
    let mut unneeded = scene.start(2, terms(4), INTERVAL);
    scene.renew(&mut unneeded);
    assert_eq!(leave(&mut scene, &mut unneeded), [Diagnostic::StandsBy]);

    let mut successor = scene.start(3, terms(4), INTERVAL);
    assert_eq!(leave(&mut scene, &mut owner), [Diagnostic::StandsBy, Diagnostic::HandedOver]);
    scene.renew(&mut successor);
    scene.table = None;
    scene.renew(&mut successor);
    let expected = [Diagnostic::TookOver, Diagnostic::NewEra, Diagnostic::HandedOver];
    assert_eq!(leave(&mut scene, &mut successor), expected);
}

#[test]
fn the_drain_deadline_never_exceeds_the_lease_and_a_renewal_does_not_restart_it() {
    let (mut scene, mut owner) = Scene::with_owner();
    scene.wait(INTERVAL * 3 / 2);
    owner.handle_plan(scene.now, Some(PartitionSet::all(1)));
    let timeout = scene.now.saturating_add(INTERVAL);
    assert_eq!(owner.finish_by(), Some(scene.now.saturating_add(INTERVAL / 2)));
    scene.wait(INTERVAL / 8);
    scene.renew(&mut owner);
    assert_eq!(owner.finish_by(), Some(timeout));
}

#[test]
fn a_plan_revokes_nothing_while_the_registry_recovers_from_data_loss() {
    let (mut scene, mut owner) = Scene::with_owner();
    owner.handle_plan(scene.now, Some(PartitionSet::all(2)));
    owner.handle_finished(scene.now);
    scene.table = None;
    scene.exchange(&mut owner);
    owner.handle_plan(scene.now, Some(PartitionSet::all(1)));
    scene.renew_for(2 * INTERVAL, &mut [&mut owner]);
    assert_eq!(owned(&owner).len(), 2);
    scene.renew_for(INTERVAL / 4, &mut [&mut owner]);
    assert_eq!(owned(&owner).len(), 1);
}

#[test]
fn a_renewal_repeats_the_fencing_token_only_to_a_server_that_hides_data_loss() {
    for (server, hides_data_loss) in [(Some(1), false), (None, true)] {
        let mut scene = Scene::new(server);
        let mut owner = scene.start_owner(1, terms(4));
        let token = if hides_data_loss { owner.lease().unwrap().token } else { 0 };
        let request = scene.request(&mut owner);
        assert_eq!((request.token, request.latest > 0), (token, hides_data_loss));
    }
}
