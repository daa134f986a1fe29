//! Counts the consecutive failures of a partition or task that is restarted after each failure.
//!
//! Restarted work never signals that it has recovered. It simply does not fail again, so it counts
//! as recovered once it has run for long enough. A fixed duration would not do: work that takes a
//! long time to fail, for example because of a long timeout, would count as recovered before each
//! of its failures. So the required time grows with the length of the last failed run.

use core::time::Duration;

use super::report::Failing;
use crate::time::Instant;

/// A run that lasts longer than this counts as healthy, even if it ends in a failure. Normally, the
/// longer a failed run took, the longer the next run must last to count as recovered. A run that
/// exceeds this limit adds nothing to that time.
const LONGEST_FAILED_RUN: Duration = Duration::from_secs(360);
/// Restarted work counts as running once it has lasted for twice as long as its last failed run,
/// plus this margin.
const MARGIN: Duration = Duration::from_secs(2);

/// Counts the consecutive failures of a partition or task, and decides when the work has recovered.
///
/// Work may fail slowly, as with a timeout. So the longer the last failed run took, the longer the
/// restarted work must run to count as recovered.
///
/// ```
/// use core::time::Duration;
/// use n_and_i_core::Instant;
/// use n_and_i_core::partitions::worker::Streak;
///
/// let at = |seconds| Instant::ORIGIN.saturating_add(Duration::from_secs(seconds));
/// let mut streak = Streak::default();
/// streak.handle_failure(at(0));
/// streak.handle_restart(at(1));
/// assert!(!streak.is_running(at(2)) && streak.is_running(at(4)));
/// assert_eq!((streak.count(at(4)), streak.count(at(61))), (1, 0));
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct Streak {
    /// The number of consecutive failures at the time of the latest failure. Unlike the method
    /// `count`, this field is not reset when the work recovers afterwards.
    count: u32,
    /// When the first of the consecutive failures happened.
    began: Instant,
    /// The time from the first failure to the third, or to the latest while there are fewer.
    onset: Duration,
    /// How long the work had run before its latest failure, or zero if that was longer than
    /// [`LONGEST_FAILED_RUN`].
    last_run: Duration,
    /// When the work was restarted after its latest failure. `None` while it waits for its restart.
    restarted_at: Option<Instant>,
}

impl Streak {
    /// The minimum time for which restarted work must run to count as recovered. Twice the length
    /// of its last failed run is added to this.
    pub const RECOVERY: Duration = Duration::from_secs(60);

    /// Counts a failure.
    pub fn handle_failure(&mut self, now: Instant) {
        self.count = self.count(now).saturating_add(1);
        if self.count == 1 {
            self.began = now;
        }
        // `onset` measures the time up to the third failure, so stop updating it after that.
        if self.count <= Failing::PERSISTENT {
            self.onset = now.saturating_duration_since(self.began);
        }
        let run = self.run(now);
        self.last_run = if run <= LONGEST_FAILED_RUN { run } else { Duration::ZERO };
        self.restarted_at = None;
    }

    /// Notes that the work runs again. Only the first call after a failure counts.
    pub fn handle_restart(&mut self, now: Instant) {
        self.restarted_at.get_or_insert(now);
    }

    /// Returns the number of consecutive failures, or zero if the work has recovered. Restarted
    /// work has recovered once it has run for a minute plus twice the length of its last failed
    /// run.
    pub fn count(&self, now: Instant) -> u32 {
        if self.run(now) < Self::RECOVERY + 2 * self.last_run { self.count } else { 0 }
    }

    /// Returns whether the failure should be shown to operators.
    ///
    /// After one or two consecutive failures, it is shown until the restarted work has run for a
    /// minute. After three or more, it is shown until the work has [recovered](Self::count()).
    pub fn is_notable(&self, now: Instant) -> bool {
        let least = if self.run(now) < Self::RECOVERY { 1 } else { Failing::PERSISTENT };
        self.count(now) >= least
    }

    /// Returns whether the restarted work seems to be running normally again.
    ///
    /// That is the case once it has run for more than twice the length of its last failed run, plus
    /// two seconds. It has then probably got past the fault, and moving it to another worker would
    /// only interrupt it.
    pub fn is_running(&self, now: Instant) -> bool {
        self.run(now) > 2 * self.last_run + MARGIN
    }

    /// Returns the time from the first failure to the third, or to the latest one if there have
    /// been fewer than three.
    ///
    /// If the work is moved to another worker, this time determines how long it must be watched to
    /// see whether it fails there too.
    pub const fn onset(&self) -> Duration {
        self.onset
    }

    /// Returns how long the work has run since its restart.
    fn run(&self, now: Instant) -> Duration {
        self.restarted_at.map_or(Duration::ZERO, |start| now.saturating_duration_since(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the streak after five runs of this length, and the time of its last restart.
    fn after_runs_of(seconds: u64) -> (Streak, Instant) {
        let mut streak = Streak::default();
        let mut now = Instant::ORIGIN;
        for _ in 0..5 {
            now = now.saturating_add(Duration::from_secs(seconds));
            streak.handle_failure(now);
            streak.handle_restart(now);
        }
        (streak, now)
    }

    #[test]
    fn failures_count_as_consecutive_only_if_at_most_six_minutes_apart() {
        for (seconds, count) in [(1, 5), (59, 5), (70, 4), (360, 4), (361, 1), (86_400, 1)] {
            let (streak, now) = after_runs_of(seconds);
            assert_eq!(streak.count(now), count, "{seconds}");
        }
    }

    #[test]
    fn restarted_work_has_recovered_after_twice_its_last_failed_run_plus_a_minute() {
        let (streak, restart) = after_runs_of(70);
        let at = |seconds| restart.saturating_add(Duration::from_secs(seconds));
        assert_eq!(streak.onset(), Duration::from_secs(140));
        assert!(!streak.is_running(at(142)) && streak.is_running(at(143)));
        assert!(streak.is_notable(at(199)) && !streak.is_notable(at(200)));
    }
}
