//! A drained worker's silence, which lets refused workers take the group's name over (rule 12 in
//! `rules/partitions.md`).
//!
//! Workers with other terms are refused until the group has sent no request for a whole lease. A
//! drained worker owns nothing but keeps renewing. If only drained workers were left, they would
//! keep the new workers out forever, and nobody would do the work. So a drained worker that sees
//! refused workers and no member pauses its renewals.

use core::time::Duration;

use super::durations::Durations;
use crate::partitions::messages::Renewed;
use crate::partitions::terms::Terms;

/// The length of the first silence, in intervals. A refused worker waits out a lease of two
/// intervals. It may need a third to notice the silence, and a fourth to act on it. The fifth
/// allows for other drained workers, which fall silent only at their next renewal.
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
    /// Handles a renewal. If only this worker and other drained ones keep refused workers out,
    /// returns the refused workers' terms and how long to stay silent. `is_idle` says whether this
    /// worker is drained and has released all partitions.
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
        // The refused workers wait out the longer of the two groups' leases.
        let silence = durations.interval.max(Durations::new(theirs).interval) * SILENT_INTERVALS;
        // Two drained workers may be out of step, so that each renews during the other's silence. A
        // longer silence makes the pauses overlap for long enough.
        let silence = silence * (1 << self.fruitless);
        self.fruitless = (self.fruitless + 1).min(MAX_DOUBLINGS);
        Some((theirs, silence))
    }
}
