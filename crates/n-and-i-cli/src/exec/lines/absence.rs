//! Moves the partitions to other workers while a restarted program has not connected.
//!
//! The worker keeps renewing its lease while its program restarts, so its partitions stay owned but
//! unserved. That is the cheapest choice for a quick restart. If the restart takes long, the worker
//! drains, and resumes when the program has connected.

use std::convert::Infallible;

use n_and_i::{Handle, WorkerState};
use tokio::time::timeout;

use super::shared::Shared;

/// Drains the worker whenever its program has been away for [too long](super::patience), and
/// resumes it when the program is back.
///
/// A drain keeps the worker's identity and failure history, which leaving and joining again would
/// lose.
pub(super) async fn drain_while_away(shared: &Shared, handle: &Handle) -> Infallible {
    loop {
        shared.wait_until(|stage| !stage.is_connected).await;
        let mut has_drained = false;
        let mut grace = shared.patience().grace();
        // The group's last worker cannot drain, so retry: another worker may join.
        while timeout(grace, shared.wait_until(|stage| stage.is_connected)).await.is_err() {
            // Leave a worker alone that an operator has drained. Draining it here too would resume
            // it when the program is back, and so undo the operator's command.
            let is_in_service =
                matches!(handle.status().state, WorkerState::Active | WorkerState::Idle);
            if is_in_service && handle.drain().is_ok() {
                tracing::warn!("worker drains until its program has connected again");
                has_drained = true;
            }
            grace = shared.patience().interval();
        }
        if has_drained {
            handle.resume();
        }
    }
}
