//! Logs that things are going well, even at the default verbosity. Without these events, the last
//! log line of a healthy worker would say that it is waiting, or that its store has failed.

use std::convert::Infallible;
use std::sync::Once;
use std::time::Duration;

use n_and_i::Group;
use tokio::time::sleep;

use crate::exec::Exec;
use crate::logging::{PROGRESS, store_failures};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Logs that the worker has work. Only the first call logs anything.
pub(super) fn log_first_work(group: &Group) {
    static FIRST: Once = Once::new();
    FIRST.call_once(|| tracing::info!(target: PROGRESS, group = group.name(), "worker has tasks"));
}

/// Logs that the store is back whenever the worker renews its lease after a store failure was
/// logged.
pub(super) async fn log_recoveries(exec: &Exec) -> Infallible {
    let mut resolved = None;
    loop {
        sleep(POLL_INTERVAL).await;
        let latest = store_failures::latest();
        if let Some(failed_at) = latest
            && latest != resolved
            && has_renewed_within(exec, failed_at.elapsed())
        {
            resolved = latest;
            tracing::info!(target: PROGRESS, group = exec.group.group().name(), "store is back");
        }
    }
}

fn has_renewed_within(exec: &Exec, time: Duration) -> bool {
    exec.readiness.is(|status| {
        status.last_error.is_none() && status.since_renewal.is_some_and(|age| age < time)
    })
}
