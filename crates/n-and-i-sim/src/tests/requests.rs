//! A generated request handler that looks up the owner of a task.
//!
//! If the task is local, the lookup returns a permit, and work under it must be exclusive.
//! Otherwise it returns a hint that names another worker. A hint may be stale during a storm, but
//! must be right once the group has recovered.

use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use n_and_i::{Handle, LookupError, Owner, Permit};

use super::TASKS;
use super::ledger::{self, Job};
use super::task::Worker;
use crate::rehearsal::Time;

pub(super) fn address(owner: ledger::Owner) -> String {
    format!("pod-{}:{}", owner.pod, owner.worker)
}

/// Runs the `consumer`. Some workers also handle requests until it ends.
pub(super) async fn beside(
    consumer: impl Future<Output = ()>,
    handle: Handle,
    worker: Arc<Worker>,
) {
    if worker.random().chance(0.6) {
        return consumer.await;
    }
    let requests = async {
        loop {
            worker.time.sleep(worker.up_to(2 * worker.release.interval)).await;
            request(&handle, &worker).await;
        }
    };
    or(requests, consumer).await;
}

async fn request(handle: &Handle, worker: &Worker) {
    let task = u8::try_from(worker.random().index(TASKS.into())).expect("less than TASKS");
    let answer = handle.owner_of(&task).await;
    check_hint(&answer, task, worker);
    match answer {
        // Serve requests only in storms. After a storm, their work could hide that the consumer
        // fails to serve a task.
        Ok(Owner::Local(permit)) if worker.chance_in_storm(1.0) => {
            serve(permit, task, worker).await;
        }
        _ if worker.chance_in_storm(0.3) => drop(handle.refresh_owners().await),
        _ => {}
    }
}

async fn serve(permit: Permit, task: u8, worker: &Worker) {
    let longest = worker.random().pick(&[1, 5, 25]);
    let duration = worker.up_to(Duration::from_secs(longest));
    worker.note(format_args!("holds a permit on task {task} for {duration:.3?}"));
    worker.disturb(duration);
    worker.ledger.lock().count("permits", 1);
    let job = Job::begin(&worker.ledger, task, worker.owner, permit.token());
    let expired = worker.on_time("expired()", permit.expired(), || !permit.may_finish());
    or(expired, worker.time.sleep(duration)).await;
    if permit.may_finish() {
        job.commit();
    }
}

fn check_hint(answer: &Result<Owner, LookupError>, task: u8, worker: &Worker) {
    if let Ok(Owner::Remote(peer)) = answer {
        // Compare ids, because the saboteur can turn another worker's address into the caller's.
        let process = worker.ledger.lock().history.pods[worker.owner.pod].who.id();
        let caller = Time::worker_id(process, worker.owner.worker);
        worker.check(peer.id() != caller, "a hint names the caller");
    }
    // A process that is kept from an earlier release may not belong to the group that runs the
    // task.
    if worker.ledger.lock().history.pods[worker.owner.pod].is_kept {
        return;
    }
    let Some(owner) = worker.ledger.lock().settled_owner(task, worker.release.interval) else {
        return;
    };
    // During a move, some processes use a wrapper that offers no view.
    let may_lack_view = worker.release.moved_from.is_some();
    let is_shadowed = |id| worker.ledger.lock().history.shadowed_notes.contains(&id);
    let is_right = match answer {
        // The saboteur has forged this peer's note, under the number of its real one. The peer
        // would notice that only through its own lookups, and it may make none. So its address may
        // stay wrong.
        Ok(Owner::Remote(peer)) if is_shadowed(peer.id()) => true,
        Ok(Owner::Remote(peer)) => {
            peer.address().map_or(may_lack_view, |hint| hint == address(owner))
        }
        // Accept `Unassigned` on the owner too, because a late rebalance may just have revoked the
        // partition.
        Ok(Owner::Local(_) | Owner::Unassigned) => owner == worker.owner,
        Err(error) => may_lack_view && matches!(error, LookupError::NoView { .. }),
    };
    worker.ledger.lock().count("settled lookups", 1);
    worker.check(
        is_right,
        &format!("task {task} runs on {}, but the lookup gives {answer:?}", address(owner)),
    );
}
