//! Notices an address that several workers share. It checks each view that is read for lookups.
//!
//! Requests for one of those workers reach the other, so this is worth a warning. But a restarted
//! worker shares its address with its crashed predecessor until the store evicts that. So a shared
//! address is reported only once a restart cannot explain it. Until then, a later read is
//! scheduled.

use alloc::collections::{BTreeSet, VecDeque};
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
    /// The addresses that have had their warning, for as long as they stay shared.
    reported: BTreeSet<String>,
    /// The warnings, until they are polled.
    pending: VecDeque<Diagnostic>,
}

impl AddressConflicts {
    /// Looks for shared addresses in a view. For each new one, queues a warning or schedules
    /// another read. A worker reports only its own address. A gateway, which only looks owners up,
    /// has none, and reports all.
    pub(super) fn handle_view(&mut self, now: Instant, view: &View, local: WorkerId) {
        let mut shared = SharedAddress::all_in(view);
        if local != GATEWAY_ID {
            shared.retain(|conflict| conflict.workers.iter().any(|worker| worker.id == local));
        }
        self.recheck_at = None;
        // Forget a conflict that has been repaired, so that it is reported again if it comes back.
        self.reported.retain(|address| shared.iter().any(|conflict| conflict.address == *address));
        shared.retain(|conflict| !self.reported.contains(&conflict.address));
        // A conflict is confirmed once two of its workers have run side by side for longer than a
        // crashed one could still look alive.
        for conflict in shared.iter().filter(|conflict| conflict.is_confirmed) {
            self.reported.insert(conflict.address.clone());
            self.pending.push_back(Diagnostic::AddressShared {
                address: conflict.address.clone(),
                workers: conflict.workers.len(),
            });
        }
        if shared.iter().any(|conflict| !conflict.is_confirmed) {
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
        self.pending.pop_front()
    }
}
