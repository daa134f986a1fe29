//! Detects that several workers have published the same address, by checking each view that is read
//! for lookups.
//!
//! A shared address deserves a warning, because requests for one worker reach another. But it can
//! also be harmless: a restarted worker shares its address with its crashed predecessor until the
//! store evicts the predecessor. So a shared address is reported only once a restart can no longer
//! explain it. Until then, another read is scheduled to check again.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::string::String;
use core::time::Duration;

use crate::partitions::View;
use crate::partitions::placement::SharedAddress;
use crate::partitions::worker::{Diagnostic, GATEWAY_ID};
use crate::time::Instant;
use crate::worker_id::WorkerId;

/// Tracks the shared addresses that must be checked again, and those that have been reported.
#[derive(Default, Debug)]
pub(super) struct AddressConflicts {
    /// When to read the view again, because a restart could still explain a shared address.
    recheck_at: Option<Instant>,
    /// The addresses that have already been reported. Each stays in the set for as long as it is
    /// shared.
    reported: BTreeSet<String>,
    /// The warnings, until they are polled.
    pending: VecDeque<Diagnostic>,
}

impl AddressConflicts {
    /// Looks for shared addresses in a view. For each one that has not been reported yet, queues a
    /// warning or schedules another read.
    ///
    /// A worker reports only conflicts over its own address. A gateway has no address, and reports
    /// all conflicts.
    pub(super) fn handle_view(&mut self, now: Instant, view: &View, local: WorkerId) {
        let mut shared = SharedAddress::all_in(view);
        if local != GATEWAY_ID {
            shared.retain(|conflict| conflict.workers.iter().any(|worker| worker.id == local));
        }
        self.recheck_at = None;
        // Forget a conflict that has been repaired, so that it is reported again if it comes back.
        self.reported.retain(|address| shared.iter().any(|conflict| conflict.address == *address));
        shared.retain(|conflict| !self.reported.contains(&conflict.address));
        // A conflict is confirmed once two of the workers involved have run side by side for longer
        // than a crashed worker could still appear to be alive.
        for conflict in shared.iter().filter(|conflict| conflict.is_confirmed) {
            self.reported.insert(conflict.address.clone());
            self.pending.push_back(Diagnostic::AddressShared {
                address: conflict.address.clone(),
                workers: conflict.workers.len(),
            });
        }
        if shared.iter().any(|conflict| !conflict.is_confirmed) {
            let interval = Duration::from_millis(view.terms.interval_millis.into());
            // Check again later. By then, a crashed predecessor will have been evicted or be
            // visibly overdue, whereas a real conflict can be confirmed.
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
