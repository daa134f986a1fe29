//! A partition on its way from one worker to the next: revoked, drained, released and granted
//! (rule 3 in `docs/internals/partitions-protocol.md`).

use std::num::NonZeroU32;
use std::time::Duration;

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::{Answer, Granted, Machine, PartitionSet};
use n_and_i_core_support::world::{INTERVAL, terms};

use super::scene::{Scene, next_request, owned};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns an owner that has begun to drain two of its four partitions, and the worker that waits
/// for them.
fn in_a_rebalance() -> (Scene, Machine, Machine) {
    let mut scene = Scene::new(Some(1));
    let id = WorkerId::from_u128(1 << 64);
    let mut owner = Machine::new(id, terms(4), scene.now, Duration::ZERO, DRAIN_TIMEOUT);
    scene.renew_until_owner(&mut owner);
    let newcomer = scene.start(2, terms(4), Duration::ZERO);
    scene.renew(&mut owner);
    assert_eq!((owned(&owner).len(), owner.giving().len()), (2, 2));
    (scene, owner, newcomer)
}

/// Asserts that the owner may drain for its whole timeout, and that the newcomer then takes over.
fn assert_full_drain(scene: &mut Scene, owner: &mut Machine, newcomer: &mut Machine) {
    let draining = owner.giving().clone();
    scene.renew_for(DRAIN_TIMEOUT.saturating_sub(INTERVAL / 10), &mut [owner, newcomer]);
    assert_eq!(*owner.giving(), draining, "the drain was cut off");
    assert_eq!(newcomer.lease(), None);
    scene.renew_for(INTERVAL / 5, &mut [owner, newcomer]);
    assert_eq!(owned(newcomer), draining);
    assert!(owner.giving().is_empty() && owned(owner).intersection(&draining).is_empty());
}

#[test]
fn a_revoked_partition_is_reserved_for_the_whole_drain_timeout() {
    let (mut scene, mut owner, mut newcomer) = in_a_rebalance();
    assert_full_drain(&mut scene, &mut owner, &mut newcomer);
}

#[test]
fn a_claim_after_data_loss_reserves_the_draining_partitions_too() {
    let (mut scene, mut owner, mut newcomer) = in_a_rebalance();
    scene.table = None;
    assert_full_drain(&mut scene, &mut owner, &mut newcomer);
}

#[test]
fn a_leaving_worker_claims_its_draining_partitions_after_data_loss() {
    let (mut scene, mut owner, mut newcomer) = in_a_rebalance();
    owner.handle_leave(scene.now);
    scene.table = None;
    assert_full_drain(&mut scene, &mut owner, &mut newcomer);
}

#[test]
fn only_the_partitions_that_have_drained_are_released() {
    let (mut scene, mut owner, mut newcomer) = in_a_rebalance();
    let drained: PartitionSet = owner.giving().iter().take(1).collect();
    // The report also names the partitions that are still active.
    owner.handle_finished_on(scene.now, &drained.union(&owned(&owner)));
    scene.renew_for(INTERVAL, &mut [&mut owner, &mut newcomer]);
    assert_eq!(owned(&newcomer), drained);
    assert_eq!((owned(&owner).len(), owner.giving().len()), (2, 1));
}

#[test]
fn a_stale_reply_does_not_reactivate_a_released_partition() {
    let (mut scene, mut owner, mut newcomer) = in_a_rebalance();
    // After data loss, the answer to the claim lists all four partitions again.
    scene.table = None;
    let renewal = scene.request(&mut owner);
    scene.deliver(&mut owner, &renewal);
    let claim = next_request(&mut owner).unwrap();
    let kept = owned(&owner);
    owner.handle_finished(scene.now);
    scene.deliver(&mut owner, &claim);
    assert_eq!(owned(&owner), kept);
    scene.renew_for(INTERVAL, &mut [&mut newcomer, &mut owner]);
    assert_eq!((owned(&owner), owned(&newcomer).len()), (kept, 2));
}

/// The registry grants the partitions back in the same answer that acknowledges their release.
#[test]
fn an_owner_gets_its_partitions_back_if_the_newcomer_leaves_during_the_drain() {
    let (mut scene, mut owner, mut newcomer) = in_a_rebalance();
    newcomer.handle_leave(scene.now);
    scene.exchange(&mut newcomer);
    // The registry stops waiting for a successor to the newcomer before the drain ends.
    scene.renew_for(2 * INTERVAL, &mut [&mut owner]);

    owner.handle_finished(scene.now);
    let release = next_request(&mut owner).unwrap();
    scene.deliver(&mut owner, &release);
    assert_eq!(owned(&owner), PartitionSet::all(4));
}

#[test]
fn a_worker_whose_lease_expires_during_a_rebalance_drops_its_draining_partitions() {
    let (mut scene, mut owner, mut newcomer) = in_a_rebalance();
    scene.renew_until_owner(&mut newcomer);
    scene.renew_for(INTERVAL, &mut [&mut newcomer]);
    assert_eq!(owned(&newcomer).len(), 4);
    owner.handle_timeout(scene.now);
    assert!(owner.giving().is_empty());
    scene.renew(&mut owner);
    assert_eq!((owner.lease(), owner.finish_by()), (None, None));
}

/// Renews a worker with an answer that assigns it these partitions, whatever the table says.
fn renew_with(scene: &mut Scene, machine: &mut Machine, partitions: PartitionSet) {
    let request = scene.request(machine);
    let Answer::Renewed(mut renewed) = scene.execute(machine, &request) else {
        panic!("no renewal");
    };
    renewed.has = Some(Granted { partitions, token: 1 });
    machine.handle_answer(scene.now, request.number, Answer::Renewed(renewed));
}

#[test]
fn a_worker_uses_only_the_partitions_in_its_record() {
    for server in [Some(1), None] {
        let mut scene = Scene::new(server);
        let mut owner = scene.start_owner(1, terms(4));
        let mut newcomer = scene.start(2, terms(4), Duration::ZERO);
        scene.renew_for(INTERVAL / 2, &mut [&mut owner, &mut newcomer]);
        assert_eq!((owned(&owner).len(), owner.giving().len()), (2, 2));
        renew_with(&mut scene, &mut owner, PartitionSet::new());
        assert_eq!((owner.lease(), owner.finish_by()), (None, None));
    }
}

#[test]
fn a_worker_does_not_use_a_grant_that_is_missing_from_the_next_reply() {
    let mut scene = Scene::with_free_partitions(None);
    let mut successor = scene.start(2, terms(4), Duration::ZERO);
    scene.wait(INTERVAL / 4);

    let mut undisturbed = successor.clone();
    let table = scene.table.clone();
    scene.renew(&mut undisturbed);
    assert_eq!(owned(&undisturbed).len(), 4);

    scene.table = table;
    renew_with(&mut scene, &mut successor, PartitionSet::new());
    assert_eq!(successor.lease(), None);
}

#[test]
fn a_worker_does_not_use_an_unconfirmed_grant_from_before_data_loss() {
    // The server hides its identity, so the grant awaits confirmation.
    let mut scene = Scene::with_free_partitions(None);
    let mut grantee = scene.start(2, terms(4), Duration::ZERO);
    assert_eq!(grantee.lease(), None);

    // The server restarts empty, and now shows its identity. A rival gets the partitions while the
    // grantee is cut off.
    scene.table = None;
    scene.server = Some(1);
    let rival = scene.start_owner(3, terms(4));
    assert_eq!(owned(&rival), PartitionSet::all(4));

    scene.renew(&mut grantee);
    assert_eq!(grantee.lease(), None, "two owners");
}

#[test]
fn a_drained_worker_releases_a_grant_that_it_has_not_confirmed() {
    let mut scene = Scene::with_free_partitions(None);
    let mut drained = scene.start(2, terms(4), Duration::ZERO);
    drained.handle_drain(scene.now);
    let mut other = scene.start(3, terms(4), Duration::ZERO);
    scene.renew_for(INTERVAL, &mut [&mut drained, &mut other]);
    assert_eq!((drained.lease(), owned(&other).len()), (None, 4));
}

#[test]
fn a_drained_worker_releases_a_grant_that_was_on_its_way() {
    let (mut scene, mut owner, mut newcomer) = in_a_rebalance();
    owner.handle_finished(scene.now);
    scene.exchange(&mut owner);
    let request = scene.request(&mut newcomer);
    let grant = scene.execute(&newcomer, &request);
    newcomer.handle_drain(scene.now);
    newcomer.handle_answer(scene.now, request.number, grant);
    assert_eq!(newcomer.lease(), None);
    scene.renew_for(INTERVAL / 4, &mut [&mut newcomer, &mut owner]);
    assert_eq!((newcomer.lease(), owned(&owner).len()), (None, 4));
}

#[test]
fn a_worker_never_holds_more_than_its_limit() {
    for server in [Some(1), None] {
        let mut scene = Scene::with_free_partitions(server);
        let id = WorkerId::from_u128(2 << 64);
        let mut worker = Machine::new(id, terms(4), scene.now, Duration::ZERO, DRAIN_TIMEOUT)
            .with_max_partitions(NonZeroU32::new(3).unwrap());
        scene.renew_until_owner(&mut worker);
        assert_eq!(owned(&worker).len(), 3);

        // A plan replaces one partition, which counts until it has drained.
        let replaced: PartitionSet = owned(&worker).iter().take(1).collect();
        let planned = PartitionSet::all(4).difference(&replaced);
        worker.handle_plan(scene.now, Some(planned.clone()));
        scene.renew_for(INTERVAL, &mut [&mut worker]);
        assert_eq!((owned(&worker).len(), worker.giving()), (2, &replaced));
        // A store that ignores what the worker asks for grants the last partition anyway.
        let mut granted_more = worker.clone();
        let table = scene.table.clone();
        renew_with(&mut scene, &mut granted_more, PartitionSet::all(4));
        assert_eq!(owned(&granted_more).len(), 2);
        scene.table = table;

        worker.handle_finished(scene.now);
        scene.renew_for(INTERVAL, &mut [&mut worker]);
        assert_eq!(owned(&worker), planned);
    }
}
