//! Decides when to read the view for the cache of owners.
//!
//! Lookups need to know the current owners. But a view is large, and all processes that look up
//! owners read it from the same store. So a refresh first asks only for the view's version, and
//! reads the view if the version has changed. Only one request is in flight at a time. The answer
//! to each renewal of the worker's lease also carries the version, so a member of a stable group
//! needs no refresh at all.
//!
//! An unchanged version does not prove that the owners are alive, because it also stays the same
//! when all workers crash. So it is *trusted* only for a limited time after a read or a renewal has
//! shown that the group is alive.
//!
//! | input | request |
//! |---|---|
//! | a renewal has another version than the cache, and the cache is in use | refresh |
//! | a lookup finds no owner, or nothing has confirmed the cache for half an interval | refresh |
//! | a caller reports a miss | refresh, with a read unless a read or a renewal has confirmed the cache within an interval |
//!
//! A pause follows each refresh. It is shorter while [partitions move](changes), and longer after
//! failures.
//!
//! A request times out after half an interval or one second, whichever is longer. A large view can
//! be slow to read, so the timeout of a read is extended to twice the duration of the previous
//! read, up to four times the usual timeout.

mod changes;

use core::time::Duration;

use crate::partitions::pace::RoundTrips;
use crate::partitions::{View, ViewVersion};
use crate::time::Instant;
use changes::ChangeDetector;

/// How long a lookup should wait for a refresh of the cached owners.
pub const MAX_WAIT: Duration = Duration::from_secs(1);
/// The upper limit of the usual pause between two refreshes. A lookup may be waiting for the next
/// refresh, which must therefore start well within [`MAX_WAIT`]. The pause can be longer after
/// failures, but lookups do not wait then.
const MAX_PAUSE: Duration = Duration::from_millis(250);
/// The maximum number of times that the pause doubles while refreshes keep failing.
const MAX_DOUBLINGS: u32 = 2;
/// For how many intervals after a read or a renewal an unchanged version is enough to confirm the
/// cache. A group expires if its workers send no request for this long, and only a read shows that
/// it has expired.
const TRUSTED_INTERVALS: u32 = 6;

/// Returns how long a view request may normally take.
pub(crate) fn request_timeout(interval: Duration) -> Duration {
    (interval / 2).max(MAX_WAIT)
}

/// What to ask the store next, if anything.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RefreshAction {
    /// Ask the store for the view's version alone.
    CheckVersion,
    /// Ask the store for the whole view.
    ReadView,
    /// Poll again at this time, or after the next input.
    Wait(Option<Instant>),
}

/// Identifies a refresh of the cached owners, for
/// [`Worker::has_refreshed`](crate::partitions::Worker::has_refreshed).
#[derive(Clone, Copy, Debug)]
pub struct Ticket(u64);

/// When the cache was last confirmed, and when to refresh it.
#[derive(Default, Debug)]
pub(super) struct RefreshSchedule {
    interval: Duration,
    /// Whether a refresh was asked for and has not started yet.
    must_refresh: bool,
    /// How many refreshes have started, and how many have ended.
    started: u64,
    ended: u64,
    /// How many refreshes in a row have failed.
    refresh_failures: u32,
    /// When the pause after the latest refresh ends.
    next_refresh: Instant,
    /// When the latest refresh started.
    started_at: Instant,
    /// How long the latest refreshes took. A slow store gets longer pauses while partitions move.
    round_trips: RoundTrips,
    changes: ChangeDetector,
    /// The version of the cached view, and when a refresh or a renewal last confirmed the cache.
    /// Without a version, the next refresh reads the view.
    version: Option<ViewVersion>,
    confirmed_at: Option<Instant>,
    /// The last time that the store showed the group, plus the duration of a lease. If the store
    /// loses its data, the cached owners may keep working until then.
    leased_until: Instant,
    /// Until when an unchanged version confirms the cache.
    trusted_until: Instant,
    /// When a read or a renewal last confirmed the cache. Unlike `confirmed_at`, a check of the
    /// version does not advance it.
    trusted_since: Instant,
    /// Whether the cached view is that of an expired group, whose workers have long been silent.
    has_expired: bool,
    /// When the read in flight was sent, and how long the previous one took to succeed or fail.
    read_since: Option<Instant>,
    read_time: Duration,
}

impl RefreshSchedule {
    pub(super) fn new(interval: Duration) -> Self {
        Self { interval, ..Self::default() }
    }

    // ---- getters ----

    pub(super) fn must_refresh(&self) -> bool {
        self.must_refresh
    }

    /// Returns whether anybody has ever asked for a refresh. Until then, the store is not read.
    pub(super) fn is_in_use(&self) -> bool {
        self.must_refresh || self.started > 0
    }

    pub(super) fn is_refreshing(&self) -> bool {
        self.started > self.ended
    }

    /// Returns whether the refresh with this ticket has ended. Refreshes are numbered from 1.
    pub(super) fn has_ended(&self, ticket: Ticket) -> bool {
        self.ended >= ticket.0
    }

    /// Returns whether any refresh has succeeded.
    pub(super) fn has_view(&self) -> bool {
        self.confirmed_at.is_some()
    }

    /// Returns whether the cached owners may still hold their leases, even if the store has lost
    /// its data and no longer lists them.
    pub(super) fn are_owners_recent(&self, now: Instant) -> bool {
        now < self.leased_until
    }

    /// Returns the version of the cached view, if that view shows an expired group.
    pub(super) fn expired_version(&self) -> Option<ViewVersion> {
        if self.has_expired { self.version } else { None }
    }

    /// Returns the timeout of the request in flight. A large view can be slow to read, so a read is
    /// allowed twice as long as the previous read took, within limits.
    pub(super) fn timeout(&self) -> Duration {
        let usual = request_timeout(self.interval);
        if self.read_since.is_some() { (2 * self.read_time).clamp(usual, 4 * usual) } else { usual }
    }

    // ---- inputs from callers and from the lease loop ----

    /// Asks for the first refresh, unless there has been one.
    pub(super) fn handle_first_use(&mut self) {
        if self.started == 0 {
            self.must_refresh = true;
        }
    }

    /// Asks for a refresh if a lookup has found no owner, or the cache is half an interval old.
    ///
    /// Returns a ticket if the caller should wait for that refresh, because the cache is empty or
    /// older than a lease. Returns no ticket while refreshes are failing, because waiting would
    /// then only delay every request.
    pub(super) fn handle_lookup(&mut self, now: Instant, has_owner: bool) -> Option<Ticket> {
        let age = self.confirmed_at.map_or(Duration::MAX, |at| now.saturating_duration_since(at));
        if has_owner && age <= self.interval / 2 {
            return None;
        }
        if !self.is_refreshing() {
            self.must_refresh = true;
            if now.saturating_duration_since(self.next_refresh) > self.lease() {
                // No refresh has been attempted for the duration of a lease, so the store may have
                // recovered. Forget the failures, so that this lookup waits for the refresh.
                self.refresh_failures = 0;
            }
        }
        let should_wait = age > self.lease() && self.refresh_failures == 0;
        // Wait for the next refresh that ends, even if it is already in flight.
        if should_wait { Some(Ticket(self.ended + 1)) } else { None }
    }

    /// Asks for a refresh because a forwarded request has not reached the owner. Returns a ticket
    /// for the next refresh that starts, because a refresh that is already in flight may have read
    /// the view before the miss.
    pub(super) fn handle_miss(&mut self) -> Ticket {
        self.must_refresh = true;
        // The miss may mean that all workers have crashed, or moved to another server. The version
        // would then never change, and only a read would show that they have stopped renewing. So
        // trust an unchanged version for only one interval after the latest read or renewal that
        // confirmed the cache.
        self.trusted_until =
            self.trusted_until.min(self.trusted_since.saturating_add(self.interval));
        Ticket(self.started + 1)
    }

    /// Asks for a refresh because the owners may have changed, unless nobody uses the cache.
    pub(super) fn handle_possible_change(&mut self) {
        if self.started > 0 {
            self.must_refresh = true;
        }
    }

    /// Makes the next refresh read the view. Call it to check on something that the version does
    /// not reflect, such as whether an unreachable worker still renews.
    pub(super) fn forget_version(&mut self) {
        self.version = None;
    }

    /// Confirms the cache if a renewal carries its version, and otherwise asks for a refresh.
    /// `version` is `None` if the store offers no view.
    pub(super) fn handle_renewal(&mut self, now: Instant, version: Option<ViewVersion>) {
        // The cached view says that the group has expired, but this renewal proves that it is
        // alive. If the server's clock has stepped back, the renewal can carry the same version as
        // that view, and would wrongly confirm the cache. So force a read.
        if self.has_expired {
            self.version = None;
        }
        match version {
            Some(_) if version == self.version => self.trust(now),
            Some(_) => self.handle_possible_change(),
            None => {}
        }
    }

    // ---- the outcomes of requests ----

    /// Ends the refresh if the version confirms the cache. Otherwise the refresh goes on, and the
    /// next [`poll_action`](Self::poll_action) reads the view.
    pub(super) fn handle_version(&mut self, now: Instant, version: ViewVersion) {
        if self.version == Some(version) && now < self.trusted_until {
            self.leased_until = now.saturating_add(self.lease());
            self.succeed(now);
        }
    }

    /// Looks for signs of moving partitions in a view. Call this before
    /// [`handle_view`](Self::handle_view), which sets the pause from them.
    pub(super) fn watch_for_changes(&mut self, now: Instant, view: &View) {
        self.changes.handle_view(now, view);
    }

    /// Ends the refresh with a view that was read.
    pub(super) fn handle_view(&mut self, now: Instant, version: ViewVersion, has_expired: bool) {
        self.version = Some(version);
        self.has_expired = has_expired;
        self.trust(now);
        self.succeed(now);
    }

    /// Ends the refresh with a partial view of a live group. `workers` is the size of the whole
    /// group.
    pub(super) fn handle_changes(&mut self, now: Instant, changes: &View, workers: u32) {
        self.changes.handle_changes(now, changes, workers);
        self.handle_view(now, changes.version, false);
    }

    /// Ends the refresh with the answer that the store has no such group. That counts as a success.
    pub(super) fn handle_no_group(&mut self, now: Instant) {
        self.version = None;
        self.succeed(now);
    }

    /// Ends the refresh with a failure. Returns the number of consecutive failures.
    pub(super) fn handle_refresh_failure(&mut self, now: Instant) -> u32 {
        self.refresh_failures = self.refresh_failures.saturating_add(1);
        self.end_refresh(now);
        self.refresh_failures
    }

    // ---- output ----

    /// Returns what to do next. Report the outcome of a request before you poll again.
    pub(super) fn poll_action(&mut self, now: Instant) -> RefreshAction {
        // The caller polls only when no request is in flight. So if a refresh is unfinished, its
        // version check has failed to confirm the cache, and the next step is to read the view.
        if self.is_refreshing() {
            self.start_read(now)
        } else if self.must_refresh && now >= self.next_refresh {
            self.must_refresh = false;
            self.started += 1;
            // The first refresh after an idle period can be a sign that partitions are starting to
            // move.
            let idle_time = now.saturating_duration_since(self.next_refresh);
            if idle_time >= self.interval / 4 {
                self.changes.handle_first_refresh(now);
            }
            self.started_at = now;
            if self.version.is_some() { RefreshAction::CheckVersion } else { self.start_read(now) }
        } else {
            RefreshAction::Wait(self.poll_timeout())
        }
    }

    /// Returns when the refresh that was asked for may start, or `None` if none was asked for.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        if self.must_refresh { Some(self.next_refresh) } else { None }
    }

    /// Returns how long a worker's lease lasts.
    fn lease(&self) -> Duration {
        2 * self.interval
    }

    /// Makes the refresh that has started read the view.
    pub(super) fn start_read(&mut self, now: Instant) -> RefreshAction {
        self.read_since = Some(now);
        RefreshAction::ReadView
    }

    /// Records that a read or a renewal has confirmed the cache.
    fn trust(&mut self, now: Instant) {
        self.confirmed_at = Some(now);
        self.trusted_since = now;
        self.leased_until = now.saturating_add(self.lease());
        self.trusted_until = now.saturating_add(TRUSTED_INTERVALS * self.interval);
    }

    fn succeed(&mut self, now: Instant) {
        self.confirmed_at = Some(now);
        self.refresh_failures = 0;
        self.end_refresh(now);
    }

    /// Ends the refresh in progress, records how long it took, and starts the pause after it.
    fn end_refresh(&mut self, now: Instant) {
        if let Some(since) = self.read_since.take() {
            self.read_time = now.saturating_duration_since(since);
        }
        self.ended = self.started;
        self.round_trips.record(now.saturating_duration_since(self.started_at));
        self.next_refresh = now.saturating_add(self.pause(now));
    }

    /// Returns the pause after the refresh that ends at `now`. After failures, the usual pause
    /// doubles for each consecutive failure, up to a limit. Otherwise `pace` shortens it while
    /// partitions are moving.
    fn pause(&self, now: Instant) -> Duration {
        let usual = (self.interval / 32).min(MAX_PAUSE);
        if self.refresh_failures > 0 {
            return usual * (1 << self.refresh_failures.min(MAX_DOUBLINGS));
        }
        let pace = self.changes.pace(now, self.interval, self.round_trips);
        pace.map_or(usual, |pace| pace.pause(usual))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_elapsed(Duration::from_millis(millis))
    }

    /// Returns a schedule whose first read is in flight. Its usual pause is 100 ms.
    fn reading() -> RefreshSchedule {
        let mut schedule = RefreshSchedule::new(Duration::from_millis(3_200));
        schedule.handle_first_use();
        assert_eq!(schedule.poll_action(at(0)), RefreshAction::ReadView);
        schedule
    }

    #[test]
    fn a_lookup_miss_waits_for_a_refresh_that_starts_after_the_miss() {
        let mut schedule = reading();
        let ticket = schedule.handle_miss();
        schedule.handle_view(at(0), ViewVersion::of(1), false);
        assert_eq!(schedule.poll_action(at(0)), RefreshAction::Wait(Some(at(100))));
        assert_eq!(schedule.poll_action(at(100)), RefreshAction::CheckVersion);
        schedule.handle_version(at(100), ViewVersion::of(2));
        assert_eq!(schedule.poll_action(at(100)), RefreshAction::ReadView);
        assert!(!schedule.has_ended(ticket));
        schedule.handle_view(at(100), ViewVersion::of(2), false);
        assert!(schedule.has_ended(ticket));
        assert_eq!(schedule.poll_action(at(100)), RefreshAction::Wait(None));
    }

    #[test]
    fn failed_refreshes_back_off_and_hold_up_no_lookup() {
        let mut schedule = reading();
        for (now, retry) in [(0, 200), (200, 600), (600, 1_000)] {
            schedule.handle_refresh_failure(at(now));
            assert!(schedule.handle_lookup(at(now), false).is_none());
            assert_eq!(schedule.poll_action(at(now)), RefreshAction::Wait(Some(at(retry))));
            assert_eq!(schedule.poll_action(at(retry)), RefreshAction::ReadView);
        }
    }
}
