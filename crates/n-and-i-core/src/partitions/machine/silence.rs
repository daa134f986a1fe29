//! Pauses a drained worker's renewals, so that refused workers can take over the group's name (rule
//! 12 in `rules/partitions.md`). Such a pause is called a *silence*.
//!
//! Workers with other terms are refused until the group has sent no request for a whole lease. A
//! drained worker owns nothing but keeps renewing. If only drained workers were left, they would
//! keep the new workers out forever, and nobody would do the work. So a drained worker that sees
//! refused workers and no member pauses its renewals.

use core::time::Duration;

use super::durations::Durations;
use crate::partitions::messages::Renewed;
use crate::partitions::terms::Terms;

/// The length of the first silence, in intervals.
///
/// A refused worker must wait for one lease, which is two intervals. It may need a third interval
/// to notice the silence, and a fourth to act on it. The fifth allows for other drained workers,
/// which pause only at their next renewal.
const SILENT_INTERVALS: u32 = 5;
/// How many times the silence doubles while nobody takes over.
const MAX_DOUBLINGS: u8 = 2;

/// Decides when a drained worker stops renewing, and for how long.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Silence {
    /// How many silences in a row have not led to a takeover, up to `MAX_DOUBLINGS`. Each of them
    /// doubles the length of the next.
    fruitless: u8,
}

impl Silence {
    /// Handles a renewal, and decides whether to pause.
    ///
    /// If other workers are being refused and only drained workers keep the group alive, returns
    /// the refused workers' terms and the length of the pause. `is_idle` says whether this worker
    /// is drained and has released all partitions.
    pub(super) fn handle_renewal(
        &mut self,
        renewed: &Renewed,
        is_idle: bool,
        durations: &Durations,
    ) -> Option<(Terms, Duration)> {
        // While the registry recovers from data loss (`is_filling`), it may not know all members,
        // so a count of 0 means nothing.
        if renewed.is_filling {
            return None;
        }
        let is_in_the_way = is_idle && renewed.members == 0;
        let theirs = match renewed.refused {
            Some((_, theirs)) if is_in_the_way => theirs,
            _ => {
                self.fruitless = 0;
                return None;
            }
        };
        // The refused workers wait for one lease, using the longer of the two groups' intervals.
        let silence = durations.interval.max(Durations::new(theirs).interval) * SILENT_INTERVALS;
        // Two drained workers may be out of step, so that each renews during the other's pause.
        // Doubling the pause each time makes their pauses overlap for long enough.
        let silence = silence * (1 << self.fruitless);
        self.fruitless = (self.fruitless + 1).min(MAX_DOUBLINGS);
        Some((theirs, silence))
    }
}
