//! Notices an address that several workers share. It checks each *view*, the store's list of
//! workers, that is read for lookups.
//!
//! Requests for one of those workers reach the other, so this is worth a warning. But a restarted
//! worker shares its address with its crashed predecessor until the store evicts that. So a shared
//! address is reported only once a restart cannot explain it. Until then, a later read is
//! scheduled.

use alloc::string::String;
use core::time::Duration;

use crate::partitions::View;
use crate::placement::SharedAddress;
use crate::time::Instant;
use crate::worker::{Diagnostic, GATEWAY_ID};
use crate::worker_id::WorkerId;

/// Whether a shared address needs another look, or a warning.
#[derive(Default, Debug)]
pub(super) struct AddressConflicts {
    /// When to read the view again, because a restart could still explain a shared address.
    recheck_at: Option<Instant>,
    /// The address of the latest warning, which is not repeated.
    reported: Option<String>,
    /// The warning, until it is polled.
    pending: Option<Diagnostic>,
}

impl AddressConflicts {
    /// Looks for a shared address in a view, and queues a warning or schedules another read. A
    /// worker reports only its own address. A gateway, which only looks owners up, has none, and
    /// reports any.
    pub(super) fn handle_view(&mut self, now: Instant, view: &View, local: WorkerId) {
        let mut shared = SharedAddress::all_in(view);
        if local != GATEWAY_ID {
            shared.retain(|conflict| conflict.workers.iter().any(|worker| worker.id == local));
        }
        self.recheck_at = None;
        // While the reported address is still shared, warn neither of it nor of another one.
        if shared.iter().any(|conflict| Some(&conflict.address) == self.reported.as_ref()) {
            return;
        }
        // A conflict is confirmed once two of its workers have run side by side for longer than a
        // crashed one could still look alive.
        if let Some(SharedAddress { address, workers, .. }) =
            shared.iter().find(|conflict| conflict.is_confirmed)
        {
            self.reported = Some(address.clone());
            self.pending = Some(Diagnostic::AddressShared {
                address: address.clone(),
                workers: workers.len(),
            });
        } else if !shared.is_empty() {
            let interval = Duration::from_millis(view.terms.interval_millis.into());
            // By then, a crashed predecessor is evicted or visibly overdue, and a real conflict is
            // confirmed.
            self.recheck_at = Some(now.saturating_add(SharedAddress::OVERLAP_INTERVALS * interval));
        }
    }

    /// Returns true, once, when it is time to look at a shared address again. The caller must then
    /// read the view even if its version is unchanged.
    pub(super) fn take_recheck(&mut self, now: Instant) -> bool {
        self.recheck_at.take_if(|at| now >= *at).is_some()
    }

    pub(super) fn poll_diagnostic(&mut self) -> Option<Diagnostic> {
        self.pending.take()
    }
}
