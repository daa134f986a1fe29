//! Spaces the starts of a worker's tasks, as a pure state machine.

use std::num::NonZeroU32;
use std::time::Duration;

use n_and_i_core::Instant;

/// How far starts may catch up after a late timer. It also bounds a burst, at a tenth of the rate.
const SLACK: Duration = Duration::from_millis(100);

/// Hands out turns. Each partition holds at most one, so the partitions start their tasks in rotation.
pub(super) struct Pacer {
    spacing: Duration,
    next: Instant,
}

/// The time from which one task may start.
#[derive(Clone, Copy)]
pub(super) struct Turn(pub(super) Instant);

impl Pacer {
    pub(super) fn new(per_second: NonZeroU32) -> Self {
        Self { spacing: Duration::from_secs(1) / per_second.get(), next: Instant::ORIGIN }
    }

    /// Returns the `held` turn, or else the next free one. A turn that was missed is replaced, so that the turns of all
    /// partitions do not come at once after a stall.
    pub(super) fn turn(&mut self, now: Instant, held: Option<Turn>) -> Turn {
        let earliest = Instant::from_elapsed(
            now.saturating_duration_since(Instant::ORIGIN).saturating_sub(SLACK),
        );
        held.filter(|turn| turn.0 >= earliest).unwrap_or_else(|| {
            let turn = self.next.max(earliest);
            self.next = turn.saturating_add(self.spacing);
            Turn(turn)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_that_were_missed_in_a_stall_are_spaced_again() {
        let at = |seconds| Instant::from_elapsed(Duration::from_secs(seconds));
        let mut pacer = Pacer::new(NonZeroU32::new(100).unwrap());
        let held: Vec<_> = (0..251).map(|_| pacer.turn(at(10), None)).collect();
        let due = held.into_iter().filter(|turn| pacer.turn(at(20), Some(*turn)).0 <= at(20));
        assert_eq!(due.count(), 11);
    }
}
