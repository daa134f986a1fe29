//! Passes loads and failures to the core's worker, and turns its diagnostics about placement and
//! drains into log events and metrics.
//!
//! The user's work leaves its reports in the hub. Here a drain is that of the whole worker. Only
//! `DrainTimedOut` uses the word in its other sense: the jobs on a revoked partition have not
//! finished in time.

use n_and_i_core::Instant;
use n_and_i_core::partitions::worker::{Diagnostic, DrainStep, Purpose};
use n_and_i_core::placement;

use super::io::ViewError;
use crate::config::Profile;
use crate::telemetry::events::Reporter;
use crate::telemetry::metrics::{self, PlacementMeter};
use crate::worker::hub::Hub;

/// The part of the driver that deals with load balancing, drains and their telemetry.
pub(super) struct Reporting<'a> {
    hub: &'a Hub,
    /// This worker's own settings: its address, load balancing and partition limit.
    profile: Profile,
    /// `None` without load balancing.
    meter: Option<PlacementMeter>,
    /// How many partitions have no owner, because every worker is at its partition limit.
    without_room: u32,
}

impl<'a> Reporting<'a> {
    /// Warns of an address such as `0.0.0.0`, which no other worker could connect to, and sets up
    /// the metrics that this worker's settings call for.
    pub(super) fn new(hub: &'a Hub, profile: Profile) -> Self {
        if let Some(address) = profile.address.as_deref()
            && placement::is_wildcard_address(address)
        {
            Reporter(&hub.group).address_is_wildcard(address);
        }
        let meter =
            if profile.balancing.is_some() { Some(PlacementMeter::new(&hub.group)) } else { None };
        if profile.max_partitions.is_some() {
            metrics::without_room(&hub.group, 0);
        }
        Self { hub, profile, meter, without_room: 0 }
    }

    /// Passes what the work has reported to the core. Call this before the core handles a renewal.
    ///
    /// The renewal may revoke partitions. So those whose state could not be saved are pinned first.
    /// Their save fails or hangs (`unsaved`), or their lease expired before the save, which is
    /// still to come (`pinned_by_claims`). Loads and failures are passed on only if the core is
    /// about to take a sample of them.
    pub(super) fn flush(&self, now: Instant) {
        let hub = self.hub;
        let pinned = hub.unsaved.pinned(now).union(&hub.pinned_by_claims(now));
        let wants_sample = hub.with_worker(|worker| {
            worker.set_pinned(pinned);
            worker.wants_sample(now)
        });
        if wants_sample != Some(true) {
            return;
        }
        let loads = hub.loads.take();
        let failed_work = hub.failures.failed_work(now);
        hub.with_worker(|worker| {
            if hub.loads.is_time() {
                worker.declare_loads_as_time();
            }
            for (partition, amount) in loads {
                worker.record_load(partition, amount);
            }
            worker.set_failed_work(failed_work);
        });
    }

    /// Updates the placement metrics after a renewal.
    pub(super) fn measure(&mut self) {
        // Workers of one group in one process share this gauge, and another of them may have reset
        // it when it started or stopped. So set it again, although the value has not changed.
        if self.without_room > 0 {
            metrics::without_room(&self.hub.group, self.without_room);
        }
        if let Some(meter) = &mut self.meter
            && let Some(readings) =
                self.hub.with_worker(|worker| PlacementMeter::read(worker.placer()))
        {
            meter.update(&readings);
        }
    }

    /// Logs a diagnostic of the core. If it is about a failed view request, `error` has the cause.
    pub(super) fn log(&mut self, diagnostic: &Diagnostic, error: &mut ViewError) {
        let reporter = Reporter(&self.hub.group);
        match *diagnostic {
            Diagnostic::Placement(ref diagnostic) => self.log_placement(diagnostic),
            Diagnostic::Drain(DrainStep::Started) => reporter.drain("started"),
            Diagnostic::Drain(DrainStep::Completed) => reporter.drain("completed"),
            Diagnostic::Drain(DrainStep::Resumed) => reporter.drain("resumed"),
            Diagnostic::Drain(DrainStep::Cancelled) => reporter.drain_cancelled(),
            Diagnostic::DrainTimedOut { ref partitions } => reporter.drain_timed_out(partitions),
            Diagnostic::MovesPostponed { partitions } => reporter.moves_postponed(partitions),
            Diagnostic::NoRoom { partitions } => {
                self.without_room = partitions;
                metrics::without_room(&self.hub.group, partitions);
                reporter.no_room(partitions, self.profile.max_partitions.map(u32::from));
            }
            // Log only attempts 1, 2, 4, 8 and so on, so that an outage does not flood the log.
            // Failed lookups are logged in `io`.
            Diagnostic::ViewFailed { number, purpose, attempt } if attempt.is_power_of_two() => {
                if purpose == Purpose::Address {
                    reporter.address_not_published(&error.take(number), attempt);
                } else if purpose == Purpose::Placement && self.profile.asks_for_balancing() {
                    reporter.placement_failed(&error.take(number), attempt);
                }
            }
            _ => {}
        }
    }

    /// Logs a diagnostic about load balancing, and counts the partitions that it assigns here.
    fn log_placement(&self, diagnostic: &placement::Diagnostic) {
        if let (placement::Diagnostic::Assigned { partitions, cause }, Some(meter)) =
            (diagnostic, &self.meter)
        {
            meter.assigned(partitions, *cause);
        }
        // `SharesByCount` warns that the group cannot balance by load. A singleton has load
        // balancing on by default, and a user who never asked for it needs no such warning.
        if self.profile.asks_for_balancing()
            || !matches!(diagnostic, placement::Diagnostic::SharesByCount(_))
        {
            Reporter(&self.hub.group).placement(diagnostic);
        }
    }
}

/// Resets the gauge of unowned partitions, which would otherwise keep its last value after the
/// worker has stopped.
impl Drop for Reporting<'_> {
    fn drop(&mut self) {
        if self.without_room > 0 {
            metrics::without_room(&self.hub.group, 0);
        }
    }
}
