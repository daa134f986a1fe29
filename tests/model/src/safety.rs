//! The guarantees, as conditions on one state.
//!
//! Between two events, a lease can end but none can begin. So a safety condition that holds after
//! every event also holds at all times between them.

use crate::setup::{INTERVAL, Setup};
use crate::tasks::Tasks;
use crate::worker::Worker;
use crate::world::World;

/// Returns whether no two workers own the same task.
pub(crate) fn is_exclusive(setup: &Setup, world: &World) -> bool {
    let owned: Vec<_> = owned(setup, world).collect();
    owned
        .iter()
        .enumerate()
        .all(|(place, (_, tasks))| owned[place + 1..].iter().all(|(_, other)| !tasks.meet(*other)))
}

/// Returns whether no worker owns a task that another worker may still be draining.
///
/// This does not check which of the two got the task first. If the owner had it before the draining
/// worker did, both owned it at once, which is a violation anyway.
pub(crate) fn respects_drains(setup: &Setup, world: &World) -> bool {
    owned(setup, world).all(|(worker, tasks)| {
        let mut others = world.drains.iter().filter(|(owner, _)| *owner != Some(worker.place));
        others.all(|(_, drain)| !drain.tasks.meet(tasks))
    })
}

/// Returns whether each owner's token is greater than those of the earlier owners of its tasks.
/// Always true once the server's clock has stepped back, because tokens may then fall.
pub(crate) fn tokens_rise(setup: &Setup, world: &World) -> bool {
    let Some(fences) = &world.fences else { return true };
    owned(setup, world).all(|(worker, _)| {
        let Some(ours) = worker.handed else { return true };
        let place = worker.place;
        let past = fences.iter().filter(|(owner, _)| *owner != Some(place)).map(|(_, past)| *past);
        // Also compare with the other workers' latest leases. One that has expired joins `fences`
        // only when its worker notices the expiry.
        let others = world.workers.iter().flatten().filter(|other| other.place != place);
        past.chain(others.filter_map(|other| other.handed))
            .all(|past| past.token < ours.token || !past.tasks.meet(ours.tasks))
    })
}

/// Returns whether the group has recovered in time from its last membership change. Always true if
/// the setup has other faults than crashes and stops.
///
/// The deadline is near the end of the fourth interval after the change, when all workers have had
/// their turn to register. From then on, each worker must own a pair whose `n` is the number of
/// workers.
pub(crate) fn is_restored(setup: &Setup, world: &World) -> bool {
    let last_slots = (world.changed / INTERVAL + 5) * INTERVAL - INTERVAL / 10;
    if !setup.only_membership_changes() || world.now < last_slots {
        return true;
    }
    let members = world.workers.iter().flatten().count();
    let whole = |worker: &Worker| {
        worker.pair().is_some_and(|pair| usize::try_from(pair.n()) == Ok(members))
    };
    owned(setup, world).filter(|(worker, _)| whole(worker)).count() == members
}

/// Returns whether every worker owns its whole pair. Always true if the setup has other faults than
/// connection resets.
pub(crate) fn is_uninterrupted(setup: &Setup, world: &World) -> bool {
    if !setup.only_resets() {
        return true;
    }
    let working = owned(setup, world).filter(|(worker, _)| worker.pair().is_some());
    working.count() == setup.running
}

/// Returns what each worker owns now by its own clock, even if it is stalled.
pub(crate) fn owned<'a>(
    setup: &'a Setup,
    world: &'a World,
) -> impl Iterator<Item = (&'a Worker, Tasks)> {
    let workers = world.workers.iter().flatten();
    workers.filter_map(|worker| Some((worker, worker.owns(setup, world.now)?)))
}
