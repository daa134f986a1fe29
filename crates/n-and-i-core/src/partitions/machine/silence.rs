//! A drained worker's silence, which lets refused workers take the group's name over (rule 12).

use core::time::Duration;

use super::durations::Durations;
use crate::partitions::messages::Renewed;
use crate::partitions::terms::Terms;

const SILENT_INTERVALS: u32 = 5;
const MAX_DOUBLINGS: u8 = 2;

/// Decides when a drained worker stops renewing, and for how long.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Silence {
    /// How many silences in a row have not led to a takeover.
    fruitless: u8,
}

impl Silence {
    /// Handles a renewal. If only this worker and other drained ones keep refused workers out, returns the refused
    /// workers' terms and how long to stay silent.
    pub(super) fn handle_renewal(
        &mut self,
        renewed: &Renewed,
        is_idle: bool,
        durations: &Durations,
    ) -> Option<(Terms, Duration)> {
        // A recovering table does not know all members yet.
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
        // A refused worker waits for two intervals, and may take one to notice the silence and one to act on it. The
        // rest allows for other drained workers, which fall silent at their next renewal.
        let silence = durations.interval.max(Durations::new(theirs).interval) * SILENT_INTERVALS;
        // Drained workers that are out of step break each other's silence, until it grows long enough.
        let silence = silence * (1 << self.fruitless);
        self.fruitless = (self.fruitless + 1).min(MAX_DOUBLINGS);
        Some((theirs, silence))
    }
}
