//! The load reports, drains and resumes of a generated service.

use std::time::Duration;

use n_and_i::{Handle, WorkerState};

use super::release::Balancing;
use super::task::Worker;

/// Reports loads, and drains or resumes the worker, at random times. Never returns.
pub(super) async fn report_and_drain(handle: &Handle, worker: &Worker) {
    let mut was_drained = false;
    loop {
        worker.time.sleep(worker.up_to(2 * worker.release.interval)).await;
        if worker.release.balancing == Balancing::ByLoad {
            report_load(handle, worker);
        }
        drain_or_resume(handle, worker, &mut was_drained);
    }
}

/// Reports a hot spot that moves every few minutes.
fn report_load(handle: &Handle, worker: &Worker) {
    let phase = i32::try_from(worker.time.true_time().as_secs() / 200).expect("a run is short");
    let count = worker.release.partitions.unwrap_or(1);
    for partition in 0..count {
        handle.record_load(partition, if partition == phase % count { 100 } else { 10 });
    }
    if worker.chance_in_storm(0.01) {
        worker.ledger.lock().count("absurd loads", 1);
        let load = worker.random().pick(&[f64::NAN, f64::INFINITY, f64::MAX, -1.0, 1e-320]);
        handle.record_load(0, load);
    }
}

/// Randomly drains the worker during a storm, or resumes it.
///
/// A storm may drain every worker, and then nobody would serve the tasks. So all workers resume
/// after the storm, except those that the operator deliberately keeps drained.
fn drain_or_resume(handle: &Handle, worker: &Worker, was_drained: &mut bool) {
    *was_drained = match handle.status().state {
        WorkerState::Draining | WorkerState::Drained => true,
        // In these states, the status does not show whether the worker is drained. Keep the last
        // known answer.
        WorkerState::Starting | WorkerState::Disconnected => *was_drained,
        _ => false,
    };
    if worker.ledger.lock().history.pods[worker.owner.pod].is_kept {
        if *was_drained {
            return;
        }
        // A command has resumed the worker, so the operator replaces it after all.
        worker.ledger.lock().history.pods[worker.owner.pod].is_kept = false;
    }
    if *was_drained {
        worker.disturb(Duration::ZERO);
        if !worker.chance_in_storm(0.8) {
            worker.note(format_args!("resumes"));
            worker.ledger.lock().count("resumes", 1);
            handle.resume();
            *was_drained = false;
        }
    } else if worker.chance_in_storm(worker.release.consumer.drains) {
        let is_forced = worker.random().chance(0.3);
        let result = if is_forced { handle.force_drain() } else { handle.drain() };
        *was_drained = result.is_ok();
        worker.note(format_args!("drains: {result:?}"));
        worker.ledger.lock().count(if result.is_ok() { "drains" } else { "refused drains" }, 1);
    }
    let is_drained = worker.release.workers == 1 && handle.status().state == WorkerState::Drained;
    worker.ledger.lock().history.pods[worker.owner.pod].is_drained = is_drained;
}
