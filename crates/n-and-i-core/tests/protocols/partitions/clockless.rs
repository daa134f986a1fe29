//! Tests a store that has no clock of its own, so that each worker supplies the time of its
//! requests.

use std::collections::BTreeMap;
use std::time::Duration;

use n_and_i_core::partitions::{Answer, Notes, Request, Table, Terms, ViewReply, ViewRequest};
use n_and_i_core::{ServerTime, WorkerId};
use n_and_i_core_support::effort::short_or_full;
use n_and_i_core_support::world::{Faults, INTERVAL, Size, Store, World, seeds};

use super::scene::Scene;

/// The clock of every second worker is `SECONDS` ahead, starting with the second worker.
#[derive(Default)]
struct Clockless<const SECONDS: u64> {
    table: Option<Table>,
    leads: BTreeMap<WorkerId, u64>,
}

impl<const SECONDS: u64> Store for Clockless<SECONDS> {
    type State = Option<Table>;

    fn answer(
        &mut self,
        terms: Terms,
        request: &Request,
        at: ServerTime,
        server: Option<u128>,
    ) -> Answer {
        let next = self.leads.len() as u64 % 2 * SECONDS * 1_000_000;
        let lead = *self.leads.entry(request.worker).or_insert(next);
        let at = ServerTime::from_micros(at.as_micros() + lead);
        Table::answer(&mut self.table, terms, request, at, server)
    }

    fn state(&mut self) -> Option<Table> {
        self.table.clone()
    }

    fn go_back(&mut self, state: &Option<Table>) {
        self.table.clone_from(state);
    }

    fn lose_data(&mut self) {
        self.table = None;
    }
}

#[test]
fn a_group_starts_although_one_clock_is_ahead() {
    World::<Clockless<3>>::settled(Size { workers: 2, partitions: 12 });
    World::<Clockless<3_600>>::settled(Size { workers: 2, partitions: 12 });
}

#[test]
fn survivors_take_over_after_the_worker_whose_clock_is_ahead_departs() {
    for (end, intervals) in [(World::leave as fn(&mut _, _), 1), (World::crash, 3)] {
        let mut world = World::<Clockless<3_600>>::settled(Size { workers: 3, partitions: 12 });
        world.drains_at_once = true;
        end(&mut world, 2);
        world.run(INTERVAL * intervals);
        assert_eq!(world.owned(), [6, 6]);
    }
}

#[test]
fn an_outage_evicts_nobody_if_all_worker_clocks_are_behind_the_stored_time() {
    let mut world = World::<Clockless<3_600>>::settled(Size { workers: 3, partitions: 12 });
    world.leave(2);
    world.run(INTERVAL * 4);
    let moved = world.moved;
    world.go_away(Duration::from_secs(20));
    world.run(INTERVAL * 8);
    assert_eq!((world.owned(), world.moved), (vec![6, 6], moved));
}

#[test]
fn lost_answers_do_not_take_the_tables_time_past_the_clock_that_is_furthest_ahead() {
    let (mut scene, mut owner) = Scene::with_owner();
    let ahead =
        |scene: &Scene| ServerTime::from_micros(scene.server_time().as_micros() + 1_000_000);
    let request = scene.request(&mut owner);
    let at = ahead(&scene);
    let answer = Table::answer(&mut scene.table, owner.terms(), &request, at, Some(1));
    owner.handle_answer(scene.now, request.number, answer);
    for _ in 0..3 {
        scene.wait(INTERVAL / 8);
        let request = scene.request(&mut owner);
        scene.execute(&owner, &request);
    }
    let reply = Notes::default().answer(scene.table.as_ref(), &ViewRequest::Read, at);
    let ViewReply::View(view) = reply else { panic!("the group must exist") };
    assert!((at..=ahead(&scene)).contains(&view.last_request), "{view:?}");
}

#[test]
fn no_partition_has_two_owners() {
    for seed in seeds(short_or_full(8, 40)) {
        let faults = Faults { messages: 12, every: INTERVAL, is_sure: true };
        let partitions = 5;
        let mut world: World<Clockless<3>> = World::new(seed, partitions, faults);
        (0..2).for_each(|_| world.start());
        world.run(INTERVAL * 400);
        world.recover();
        world.run(INTERVAL * 14);
        world.assert_settled();
    }
}
