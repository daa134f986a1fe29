//! The load reports, drains and resumes of a generated service.

use std::time::Duration;

use n_and_i::{Handle, WorkerState};

use super::release::Balancing;
use super::task::Worker;

/// Never returns.
pub(super) async fn report_and_drain(handle: &Handle, worker: &Worker) {
    loop {
        worker.time.sleep(worker.up_to(2 * worker.release.interval)).await;
        if worker.release.balancing == Balancing::ByLoad {
            report_load(handle, worker);
        }
        drain_or_resume(handle, worker);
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

/// A storm may drain every worker, so all of them resume after it.
fn drain_or_resume(handle: &Handle, worker: &Worker) {
    if matches!(handle.status().state, WorkerState::Draining | WorkerState::Drained) {
        worker.disturb(Duration::ZERO);
        if !worker.chance_in_storm(0.8) {
            worker.note(format_args!("resumes"));
            worker.ledger.lock().count("resumes", 1);
            handle.resume();
        }
    } else if worker.chance_in_storm(worker.release.consumer.drains) {
        let is_forced = worker.random().chance(0.3);
        let result = if is_forced { handle.force_drain() } else { handle.drain() };
        worker.note(format_args!("drains: {result:?}"));
        worker.ledger.lock().count(if result.is_ok() { "drains" } else { "refused drains" }, 1);
    }
}
