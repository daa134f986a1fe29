//! Finds the partitions that were failing before this worker came, for its [health](super::health).
//!
//! A poisonous partition crashes one worker's program, and a broken release crashes them all. So
//! failures count as known only while they are confined to one worker. Otherwise each pod of a
//! broken release could take a failing partition from the one before, and be excused by it.

use std::collections::BTreeSet;

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::placement::{Failing, Summary};
use n_and_i::{Group, Registry, WorkerId};
use tokio::time::{sleep, timeout};

use crate::exec::health::SharedHealth;

/// How often the view is read, half an interval apart. One read is not enough: a rollout stops the
/// failing worker just as this one starts, and the next owner takes a while to fail too. The reads
/// span more than one step of the documented rollout.
const READS: u32 = 24;

/// Reads the group's failures during the worker's first intervals. An error excuses nothing.
pub(super) async fn read_known_failures(
    registry: impl Registry,
    group: Group,
    health: SharedHealth,
) {
    for _ in 0..READS {
        let reply = timeout(group.interval(), registry.view(&group, ViewRequest::Read)).await;
        if let Ok(Ok(ViewReply::View(view))) = reply {
            health.lock().handle_known_failures(confined(&Summary::of(&view).failing));
        }
        sleep(group.interval() / 2).await;
    }
}

/// Returns the partitions whose work does not run, if one worker has them all.
fn confined(failing: &[(WorkerId, Failing)]) -> Vec<i32> {
    let down = || failing.iter().filter(|(_, failure)| !failure.is_running);
    let workers: BTreeSet<_> = down().map(|(worker, _)| worker).collect();
    if workers.len() > 1 {
        return Vec::new();
    }
    down().map(|(_, failure)| failure.partition.into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_on_two_workers_excuse_nothing() {
        let on = |worker, partition| (WorkerId::from_u128(worker), Failing::new(partition, 3, ""));
        let mut failing = [on(1, 4), on(1, 5), on(2, 6)];
        assert!(confined(&failing).is_empty());
        failing[2].1.is_running = true;
        assert_eq!(confined(&failing), [4, 5]);
    }
}
