//! Single transitions of a worker's `Machine`.

use std::time::Duration;

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::{Diagnostic, Machine, Output, Says, Table, Terms};
use n_and_i_core_support::world::{INTERVAL, terms};

use super::scene::{Scene, next_request};

#[test]
fn a_stopped_standby_is_not_promoted() {
    for is_in_flight in [false, true] {
        let (mut scene, mut owner) = Scene::with_owner();
        let mut standby = scene.start(2, terms(4), INTERVAL);
        let in_flight = is_in_flight.then(|| scene.request(&mut standby));
        standby.handle_leave(scene.now);
        if let Some(request) = in_flight {
            scene.deliver(&mut standby, &request);
        }
        scene.exchange(&mut standby);
        assert!(standby.is_stopped());

        owner.handle_leave(scene.now);
        owner.handle_finished(scene.now);
        scene.exchange(&mut owner);
        let successor = scene.start(3, terms(4), INTERVAL);
        assert_eq!(successor.lease().map(|lease| lease.partitions.len()), Some(4));
    }
}

#[test]
fn after_data_loss_an_old_owner_stops_before_a_group_with_a_shorter_interval_starts() {
    let (mut scene, mut owner) = Scene::with_owner();
    scene.table = None;
    scene.start(2, Terms::new(INTERVAL / 5, 4).unwrap(), Duration::ZERO);
    let earliest_grant = scene.now.saturating_add(INTERVAL * 2 / 5);
    scene.wait(INTERVAL / 4);
    scene.renew(&mut owner);
    assert!(owner.leased_until() <= earliest_grant);
}

#[test]
fn partitions_reclaimed_after_the_lease_has_expired_get_a_greater_fencing_token() {
    let (mut scene, mut owner) = Scene::with_owner();
    let token = owner.lease().unwrap().token;
    scene.table = None;
    scene.wait(INTERVAL * 19 / 10);
    let renewal = scene.request(&mut owner);
    scene.deliver(&mut owner, &renewal);
    let claim = next_request(&mut owner).unwrap();
    assert_eq!(claim.says, Says::Claims);
    scene.wait(INTERVAL / 4);
    scene.deliver(&mut owner, &claim);
    scene.exchange(&mut owner);
    assert!(owner.lease().unwrap().token > token);
}

#[test]
fn a_worker_with_another_interval_than_its_group_is_refused() {
    let (mut scene, owner) = Scene::with_owner();
    let (own, group) = (Terms::new(10 * INTERVAL, 4).unwrap(), owner.terms());
    let mut stranger = Machine::new(WorkerId::from_u128(2), own, scene.now, INTERVAL, INTERVAL);
    let request = next_request(&mut stranger).unwrap();
    let at = scene.server_time();
    let answer = Table::answer(&mut scene.table, group, &request, at, Some(1));
    stranger.handle_answer(scene.now, request.number, answer);
    assert_eq!(stranger.poll_output(), Some(Output::Report(Diagnostic::Refused { own, group })));

    let mut empty = None;
    Table::answer(&mut empty, group, &request, at, Some(1));
    assert_eq!(empty.unwrap().terms(), own);
    assert_eq!(Table::vacant(group, &request, at, Some(1)).terms(), own);
}
