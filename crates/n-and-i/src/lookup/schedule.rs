//! Decides when to read the view, as a pure state machine.
//!
//! One request is in flight at a time. A *refresh* asks for the view's version, and reads the view if that has changed.
//!
//! | input | request |
//! |---|---|
//! | a renewal has an unknown version, and the cache is in use | refresh |
//! | a lookup finds no owner, or nothing has confirmed the cache for half an interval | refresh |
//! | a caller reports a miss | refresh |

use std::time::Duration;

use n_and_i_core::Instant;
use n_and_i_core::partitions::ViewVersion;

/// How long a caller waits for a refresh.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);
/// Caps the pause between two refreshes, so that a caller's turn comes well within [`MAX_WAIT`].
const MAX_PAUSE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    CheckVersion,
    ReadView,
    /// Poll again at this time, or after the next input.
    Wait(Option<Instant>),
}

/// The number of a refresh that a caller waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket(u64);

#[derive(Default, Debug)]
pub(super) struct Schedule {
    interval: Duration,
    must_refresh: bool,
    /// How many refreshes have started, and how many have ended.
    started: u64,
    ended: u64,
    refresh_failures: u32,
    next_refresh: Instant,
    /// The version of the cached view, and when the registry last confirmed the cache.
    version: Option<ViewVersion>,
    confirmed_at: Option<Instant>,
    /// Since when the registry has had no such group.
    absent_since: Option<Instant>,
}

impl Schedule {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, ..Self::default() }
    }

    // ---- getters ----

    pub(super) fn must_refresh(&self) -> bool {
        self.must_refresh
    }

    pub(super) fn has_ended(&self, ticket: Ticket) -> bool {
        self.ended >= ticket.0
    }

    /// Returns whether any refresh has succeeded.
    pub(super) fn has_view(&self) -> bool {
        self.confirmed_at.is_some()
    }

    // ---- inputs from callers and from the lease loop ----

    /// Starts to keep the cache current.
    pub(super) fn handle_first_use(&mut self) {
        self.must_refresh |= self.started == 0;
    }

    /// Returns a ticket if the caller should wait, because the cache is missing or older than a lease. Nobody waits
    /// during an outage.
    pub(super) fn handle_lookup(&mut self, now: Instant, has_owner: bool) -> Option<Ticket> {
        let age = self.confirmed_at.map_or(Duration::MAX, |at| now.saturating_duration_since(at));
        if has_owner && age <= self.interval / 2 {
            return None;
        }
        self.must_refresh |= self.started == self.ended;
        (age > self.lease() && self.refresh_failures == 0).then_some(Ticket(self.ended + 1))
    }

    /// Returns a ticket for the next refresh. The one in flight may have read the view before the miss.
    pub(super) fn handle_miss(&mut self) -> Ticket {
        self.must_refresh = true;
        Ticket(self.started + 1)
    }

    /// `version` is `None` if the registry offers no view.
    pub(super) fn handle_renewal(&mut self, now: Instant, version: Option<ViewVersion>) {
        match version {
            Some(_) if version == self.version => self.confirmed_at = Some(now),
            Some(_) => self.must_refresh |= self.started > 0,
            None => {}
        }
    }

    // ---- the outcomes of requests ----

    pub(super) fn handle_version(&mut self, now: Instant, version: ViewVersion) {
        if self.version == Some(version) {
            self.succeed(now);
        }
    }

    pub(super) fn handle_view(&mut self, now: Instant, version: ViewVersion) {
        (self.version, self.absent_since) = (Some(version), None);
        self.succeed(now);
    }

    /// Returns whether to forget the cached owners. After an empty restart, they keep working for up to a lease.
    pub(super) fn handle_no_group(&mut self, now: Instant) -> bool {
        self.version = None;
        self.succeed(now);
        now.saturating_duration_since(*self.absent_since.get_or_insert(now)) >= self.lease()
    }

    /// Returns the number of consecutive failures.
    pub(super) fn handle_refresh_failure(&mut self, now: Instant) -> u32 {
        self.refresh_failures = self.refresh_failures.saturating_add(1);
        self.end_refresh(now);
        self.refresh_failures
    }

    // ---- output ----

    /// Returns what to do next. Report the outcome of a request before you poll again.
    pub(super) fn poll_action(&mut self, now: Instant) -> Action {
        if self.started > self.ended {
            Action::ReadView
        } else if self.must_refresh && now >= self.next_refresh {
            (self.must_refresh, self.started) = (false, self.started + 1);
            if self.version.is_some() { Action::CheckVersion } else { Action::ReadView }
        } else {
            Action::Wait(self.must_refresh.then_some(self.next_refresh))
        }
    }

    fn lease(&self) -> Duration {
        2 * self.interval
    }

    fn succeed(&mut self, now: Instant) {
        (self.confirmed_at, self.refresh_failures) = (Some(now), 0);
        self.end_refresh(now);
    }

    fn end_refresh(&mut self, now: Instant) {
        let pause = (self.interval / 32).min(MAX_PAUSE) * (1 << self.refresh_failures.min(2));
        (self.ended, self.next_refresh) = (self.started, now.saturating_add(pause));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_elapsed(Duration::from_millis(millis))
    }

    fn reading() -> Schedule {
        let mut schedule = Schedule::new(Duration::from_millis(3_200));
        schedule.handle_first_use();
        assert_eq!(schedule.poll_action(at(0)), Action::ReadView);
        schedule
    }

    #[test]
    fn a_miss_is_not_answered_by_a_read_that_began_before_it() {
        let mut schedule = reading();
        let ticket = schedule.handle_miss();
        schedule.handle_view(at(0), ViewVersion::of(1));
        assert_eq!(schedule.poll_action(at(0)), Action::Wait(Some(at(100))));
        assert_eq!(schedule.poll_action(at(100)), Action::CheckVersion);
        schedule.handle_version(at(100), ViewVersion::of(2));
        assert_eq!(schedule.poll_action(at(100)), Action::ReadView);
        assert!(!schedule.has_ended(ticket));
        schedule.handle_view(at(100), ViewVersion::of(2));
        assert!(schedule.has_ended(ticket));
        assert_eq!(schedule.poll_action(at(100)), Action::Wait(None));
    }

    #[test]
    fn failed_refreshes_back_off_and_hold_up_no_lookup() {
        let mut schedule = reading();
        for (now, retry) in [(0, 200), (200, 600), (600, 1_000)] {
            schedule.handle_refresh_failure(at(now));
            assert!(schedule.handle_lookup(at(now), false).is_none());
            assert_eq!(schedule.poll_action(at(now)), Action::Wait(Some(at(retry))));
            assert_eq!(schedule.poll_action(at(retry)), Action::ReadView);
        }
    }
}
