//! What the worker does when its link to the registry is slow instead of dead (rule 18 in
//! `rules/partitions.md`).
//!
//! The registry cannot tell whether its answers arrive in time. If they do not, the worker's
//! requests still renew its record. Its partitions would then stay assigned to a worker that never
//! gets a lease on them. So a worker without a lease whose requests keep failing sends only
//! *probes*: requests that name no era. The registry answers such a request with its era, and
//! renews nothing. The other workers then evict this one, as if it had crashed.

use core::time::Duration;

use super::durations::{Durations, MIN_DELAY};
use super::output::Diagnostic;
use super::{Machine, MachinePhase};
use crate::time::Instant;

/// After this many failures in a row, a worker without a lease starts to probe. Fewer are common
/// while a worker starts, or a connection is replaced.
const FAILURES_TO_PROBE: u32 = 3;

/// How many probes in a row must be answered before a worker on a doubtful link asks for partitions
/// again. If round trips scatter beyond the timeout, one answer is mere luck. The worker would take
/// partitions from the others, only to lose its lease again.
const PROBES_TO_RETURN: u8 = 4;

/// For how many answers after the probes the link stays doubtful. If the worker has to probe again
/// that soon, even a quick answer is not enough.
const PROBATION: u8 = 16;

/// The registry counts as busy if it has given this many answers between two of the worker's
/// renewals.
const BUSY_ANSWERS: u64 = 8;

/// On a busy registry, the worker shortens only the first two of this many pauses.
const BUSY_CYCLE: u128 = 16;

/// After this many timeouts without a quick answer, the worker reports its link. They take about
/// three intervals, so an outage that the lease survives is not reported.
const TIMEOUTS_TO_REPORT: u8 = 6;

/// What the latest requests have shown about the link.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Link {
    /// `Some` while the worker probes, with the number of answers since the last failure.
    probes: Option<u8>,
    /// How many answers of the `PROBATION` are left.
    probation: u8,
    /// Whether the latest renewal found the registry busy.
    is_busy: bool,
    /// The number of timeouts since the last quick answer, up to `TIMEOUTS_TO_REPORT`.
    timeouts: u8,
}

impl Machine {
    /// Returns whether the worker's requests are probes. A worker that shuts down sends a real
    /// request, because it stops at the next failure anyway.
    pub(super) fn is_probing(&self) -> bool {
        self.link.probes.is_some() && self.phase != MachinePhase::Leaving
    }

    /// Learns from an answer to the request in flight. An answer to a probe may end the probing.
    pub(super) fn record_link_answer(&mut self, now: Instant) {
        let is_quick = self.round_trip(now) <= self.durations.spacing;
        if is_quick {
            self.link.timeouts = 0;
        }
        let Some(earlier) = self.link.probes else {
            self.link.probation = self.link.probation.saturating_sub(1);
            return;
        };
        // A worker that was alone takes partitions from nobody, so it need not be careful.
        let is_trusted = self.members == 1 || (is_quick && self.link.probation == 0);
        let answered = earlier + 1;
        if is_trusted || answered >= PROBES_TO_RETURN {
            self.link.probes = None;
            self.link.probation = PROBATION;
        } else {
            self.link.probes = Some(answered);
        }
    }

    /// Learns from a renewal's `number` how many other requests the registry answers. Call this
    /// before the era has recorded the renewal.
    pub(super) fn record_traffic(&mut self, number: u64) {
        let answers = number.saturating_sub(self.era.latest_renewal().unwrap_or(number));
        // A registry that cannot detect data loss takes the numbers from its clock.
        self.link.is_busy = self.era.detects_data_loss() && answers >= BUSY_ANSWERS;
    }

    /// Learns from the failure of the request in flight. Call this after the exchange has counted
    /// the failure.
    pub(super) fn record_link_failure(&mut self, now: Instant) {
        let keeps_failing = self.exchange.consecutive_failures() >= FAILURES_TO_PROBE;
        if self.link.probes.is_some() || (keeps_failing && self.lease.end().is_none()) {
            self.link.probes = Some(0);
        }
        // Adapters have timeouts of their own, such as for opening a connection, and the machine
        // sees those only as errors. So count every failure that took long.
        let is_timeout = self.round_trip(now) >= self.durations.interval / 8;
        if is_timeout && self.link.timeouts < TIMEOUTS_TO_REPORT {
            self.link.timeouts += 1;
            if self.link.timeouts == TIMEOUTS_TO_REPORT {
                let timeout = self.durations.request_timeout;
                self.outbox.report(Diagnostic::SlowLink { timeout });
            }
        }
    }

    /// Shortens the pause after a slow renewal.
    ///
    /// The registry takes half an interval without any request for an outage, and suspends
    /// evictions (rule 7). A lone survivor whose round trip and pause add up to that much would
    /// start such a grace period with every request, and never evict a crashed worker.
    pub(super) fn fit_pause(&self, now: Instant, pause: Duration) -> Duration {
        // A busy registry may be slow from overload, which shorter pauses would turn into timeouts
        // for everybody. But its other requests may all be probes, so shorten two pauses in a row
        // now and then. That outlasts a grace period. The id spreads the workers' turns.
        let turn = self.worker.as_u128().wrapping_add(self.exchange.number().into()) % BUSY_CYCLE;
        if self.link.is_busy && turn >= 2 {
            return pause;
        }
        let Durations { spacing, confirmation, .. } = self.durations;
        // If the registry cannot detect data loss, a request that follows any sooner confirms
        // nothing, and so would only delay the renewal.
        let shortest = if self.era.detects_data_loss() { MIN_DELAY } else { confirmation };
        pause.min(spacing.saturating_sub(self.round_trip(now)).max(shortest))
    }

    /// Returns the time since the latest request was sent.
    fn round_trip(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.exchange.sent_at())
    }
}
