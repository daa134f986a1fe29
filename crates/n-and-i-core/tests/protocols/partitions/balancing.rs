//! Random groups on a store with a view: plans, stored commands and lookups under every fault.

use n_and_i_core::ServerTime;
use n_and_i_core::partitions::{Answer, Notes, Request, Table, Terms, ViewReply, ViewRequest};
use n_and_i_core_support::effort::short_or_full;
use n_and_i_core_support::world::{Faults, INTERVAL, Order, Store, World, seeds};

/// The reference table, together with the notes that workers publish, the plan and the commands. A
/// fault loses or rolls back both.
#[derive(Clone, Default)]
pub(crate) struct WithNotes {
    table: Option<Table>,
    notes: Notes,
}

impl Store for WithNotes {
    type State = Self;

    const HAS_VIEW: bool = true;

    fn answer(
        &mut self,
        terms: Terms,
        request: &Request,
        at: ServerTime,
        server: Option<u128>,
    ) -> Answer {
        let mut answer = Store::answer(&mut self.table, terms, request, at, server);
        self.notes.annotate(self.table.as_ref(), request.worker, &mut answer);
        answer
    }

    fn view(&mut self, request: &ViewRequest, at: ServerTime) -> Option<ViewReply> {
        Some(self.notes.answer(self.table.as_ref(), request, at))
    }

    fn state(&mut self) -> Self {
        self.clone()
    }

    fn go_back(&mut self, state: &Self) {
        self.clone_from(state);
    }
}

/// Runs until every partition can be held, all lookups agree, and a plan is followed exactly if all
/// members balance.
#[track_caller]
fn converge(world: &mut World<WithNotes>) {
    // After a member has failed to follow a plan, the group shares by count for 120 intervals.
    let mut grace_period = 120;
    let mut intervals = 30;
    while intervals > 0 {
        world.run(INTERVAL);
        let follows_plan = world.follows_plan().filter(|_| world.all_find_the_owners());
        if follows_plan == Some(world.all_balance()) {
            return;
        } else if follows_plan.is_some() && grace_period > 0 && world.is_plan_suspended() {
            grace_period -= 1;
        } else {
            intervals -= 1;
        }
    }
    let (follows_plan, all_balance) = (world.follows_plan(), world.all_balance());
    panic!("{:?}, follows a plan: {follows_plan:?}, all balance: {all_balance}", world.leases());
}

/// Runs groups with these weights under faults. Afterwards each must recover, and obey a drain and
/// a resume.
fn survives(runs: u64, weights: &'static [u32]) {
    for seed in seeds(runs) {
        let faults = Faults {
            messages: [4, 12, 60, 1_000][usize::try_from(seed % 4).unwrap()],
            every: INTERVAL * [1, 4, 16][usize::try_from(seed % 3).unwrap()] / 2,
            is_sure: seed % 7 < 5,
        };
        let mut world = World::<WithNotes>::new(seed, 12, faults);
        world.weights = weights;
        world.steers = seed % 5 < 3;
        (0..3).for_each(|_| world.start());
        world.run(INTERVAL * 200);
        world.recover();
        world.start();
        // Stored commands may still arrive, and leaving workers stop.
        world.run(INTERVAL * 8);
        world.workers().into_iter().for_each(|worker| world.resume(worker));
        converge(&mut world);

        let drained = world.workers()[0];
        let is_stored = seed % 2 == 0;
        if is_stored {
            world.command(drained, Order::Drain);
        } else {
            world.drain(drained);
        }
        // A renewal brings the command, and the longest drain timeout is three intervals.
        world.run(INTERVAL * 7 / 2);
        assert!(world.is_drained(drained));
        converge(&mut world);
        assert!(world.is_drained(drained) && world.leases()[0].is_empty());

        if is_stored {
            world.command(drained, Order::Resume);
        } else {
            world.resume(drained);
        }
        converge(&mut world);
        assert!(!world.is_drained(drained));
    }
}

#[test]
fn groups_that_balance_their_load_recover_from_faults() {
    let runs = short_or_full(20, 40);
    let weights = &[1, 1, 2, 3];
    survives(runs, weights);
}

#[test]
fn groups_in_which_some_workers_share_by_count_recover_from_faults() {
    let runs = 20;
    let weights = &[0, 1, 1, 2];
    survives(runs, weights);
}

#[test]
fn groups_that_share_by_count_recover_from_faults() {
    let runs = 12;
    let weights = &[0];
    survives(runs, weights);
}
