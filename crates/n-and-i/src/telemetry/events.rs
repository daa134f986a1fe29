//! A worker's `tracing` events.
//!
//! Users filter and alert on these, so each message is constant and all values are fields.
//! `docs/reference/events-and-metrics.md` lists the events.

use std::time::Duration;

use n_and_i_core::partitions::PartitionSet;
use n_and_i_core::partitions::worker::Peer;
use n_and_i_core::placement::{self, ByCount};
use n_and_i_core::{Diagnostic, Pair};

use crate::config::{Group, Refused};
use crate::log_target::TARGET;
use crate::ownership::{Lease, Reason, StopReason};
use crate::registry::{RegistrationError, Warning};
use crate::telemetry::plain::{PlainDuration, optional_duration};

/// A worker's role in a hand-off, in which a leaving worker passes its tasks to a waiting new one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HandOffRole {
    StandingBy,
    TookOver,
    HandedOver,
}

impl HandOffRole {
    /// Returns the value of the field and label `part`.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::StandingBy => "standing-by",
            Self::TookOver => "took-over",
            Self::HandedOver => "handed-over",
        }
    }
}

/// Emits a worker's events, each with the group's name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reporter<'a>(pub(crate) &'a Group);

impl Reporter<'_> {
    pub(crate) fn started(self, registry: &str) {
        tracing::info!(
            target: TARGET,
            group = self.0.name(),
            interval = %PlainDuration(self.0.interval()),
            gap = self.0.timing().gap(),
            partitions = self.0.partitions(),
            prefix = self.0.prefix(),
            registry,
            "discover started"
        );
    }

    /// Explains the delay before the first grant.
    pub(crate) fn waits(self) {
        let group = self.0.name();
        let about = 2 * self.0.interval();
        let until = "no other worker can still own them";
        tracing::info!(
            target: TARGET,
            group,
            about = %PlainDuration(about),
            until,
            "waits for tasks"
        );
    }

    pub(crate) fn cannot_start(self, error: &RegistrationError) {
        tracing::error!(
            target: TARGET,
            group = self.0.name(),
            error = %printable(error),
            "worker cannot start"
        );
    }

    pub(crate) fn address_not_published(self, error: &RegistrationError, attempt: u32) {
        let group = self.0.name();
        let error = printable(error);
        tracing::warn!(target: TARGET, group, %error, attempt, "address not published");
    }

    pub(crate) fn address_is_wildcard(self, address: &str) {
        tracing::warn!(target: TARGET, group = self.0.name(), address, "address is a wildcard");
    }

    pub(crate) fn address_shared(self, address: &str, workers: usize) {
        tracing::warn!(
            target: TARGET,
            group = self.0.name(),
            address,
            workers,
            "address is shared"
        );
    }

    pub(crate) fn peer_unreachable(self, peer: &Peer) {
        let group = self.0.name();
        let address = peer.address();
        tracing::warn!(target: TARGET, group, address, peer = %peer.id(), "peer is unreachable");
    }

    pub(crate) fn peer_no_longer_unreachable(self, peer: &Peer) {
        let group = self.0.name();
        let address = peer.address();
        tracing::info!(
            target: TARGET,
            group,
            address,
            peer = %peer.id(),
            "peer is no longer unreachable"
        );
    }

    pub(crate) fn owners_not_refreshed(self, error: &impl ToString, attempt: u32) {
        let group = self.0.name();
        let error = printable(error);
        tracing::warn!(target: TARGET, group, %error, attempt, "owners not refreshed");
    }

    pub(crate) fn placement_failed(self, error: &RegistrationError, attempt: u32) {
        let group = self.0.name();
        let error = printable(error);
        tracing::warn!(target: TARGET, group, %error, attempt, "placement request failed");
    }

    /// Logs a diagnostic of load balancing.
    pub(crate) fn placement(self, diagnostic: &placement::Diagnostic) {
        use placement::Diagnostic as Placed;
        let group = self.0.name();
        let worker = self.0.worker_name();
        match diagnostic {
            Placed::FollowsPlan => tracing::info!(target: TARGET, group, "shares by load"),
            Placed::SharesByCount(why @ (ByCount::NoView | ByCount::TooLarge)) => {
                tracing::warn!(
                    target: TARGET,
                    group,
                    reason = why.as_str(),
                    %why,
                    "shares by count"
                );
            }
            Placed::SharesByCount(why) => {
                tracing::info!(
                    target: TARGET,
                    group,
                    reason = why.as_str(),
                    %why,
                    "shares by count"
                );
            }
            Placed::Assigned { partitions, cause } => {
                tracing::info!(
                    target: TARGET,
                    group,
                    worker,
                    %partitions,
                    reason = cause.as_str(),
                    "partitions move here"
                );
            }
            Placed::TooHot { partitions } => {
                tracing::warn!(target: TARGET, group, %partitions, "partitions are too hot");
            }
            Placed::SlowedDown => {
                tracing::warn!(target: TARGET, group, worker, "worker has slowed down");
            }
            Placed::NoLongerSlow => {
                tracing::info!(target: TARGET, group, worker, "worker is no longer slow");
            }
            Placed::Planned { moves } => {
                tracing::debug!(target: TARGET, group, moves, "plan stored");
            }
            Placed::ReplacedDamagedPlan => {
                tracing::warn!(target: TARGET, group, "damaged plan replaced");
            }
            _ => {}
        }
    }

    /// Logs how many partitions stay unowned because of the workers' limits, or that none do.
    pub(crate) fn no_room(self, partitions: u32, max: Option<u32>) {
        let group = self.0.name();
        if partitions > 0 {
            tracing::warn!(target: TARGET, group, partitions, max, "no room for partitions");
        } else {
            tracing::info!(target: TARGET, group, max, "no longer short of room");
        }
    }

    /// Logs how many partitions stay here until their state is saved, or that none do. The level is
    /// only `info`, because each failed save has its own warning.
    pub(crate) fn moves_postponed(self, partitions: u32) {
        let group = self.0.name();
        if partitions > 0 {
            tracing::info!(target: TARGET, group, partitions, "rebalance waits for saves");
        } else {
            tracing::info!(target: TARGET, group, "rebalance no longer waits");
        }
    }

    /// Logs a step in taking this worker out of service.
    pub(crate) fn drain(self, step: &str) {
        tracing::info!(
            target: TARGET,
            group = self.0.name(),
            worker = self.0.worker_name(),
            step,
            "worker drain"
        );
    }

    /// Logs that partitions were released at their drain deadline. The level is only `info`,
    /// because the loops warn of the work that they drop. For a permit that was never dropped, this
    /// is the only trace of why its partition moved late.
    pub(crate) fn drain_timed_out(self, partitions: &PartitionSet) {
        tracing::info!(target: TARGET, group = self.0.name(), %partitions, "drain timed out");
    }

    /// Logs that a drained worker pauses its renewals for `delay`, so that workers with other
    /// parameters can take the group over.
    pub(crate) fn falls_silent(self, delay: Duration) {
        tracing::info!(
            target: TARGET,
            group = self.0.name(),
            worker = self.0.worker_name(),
            delay = %PlainDuration(delay),
            "drained worker steps aside"
        );
    }

    pub(crate) fn drain_cancelled(self) {
        tracing::warn!(target: TARGET, group = self.0.name(), "drain of the last worker cancelled");
    }

    pub(crate) fn stopped(self, end: StopReason) {
        let group = self.0.name();
        let reason = end.as_str();
        if end == StopReason::Panicked {
            tracing::error!(target: TARGET, group, reason, "discover stopped");
        } else {
            tracing::info!(target: TARGET, group, reason, "discover stopped");
        }
    }

    /// Logs a failed hand-off. The worker falls back to a normal join or leave.
    pub(crate) fn hand_off_failed(self, error: &RegistrationError) {
        tracing::warn!(
            target: TARGET,
            group = self.0.name(),
            error = %printable(error),
            "hand-off failed"
        );
    }

    pub(crate) fn handed_off(self, part: HandOffRole) {
        let group = self.0.name();
        let part = part.as_str();
        tracing::info!(target: TARGET, group, part, "hand-off");
    }

    /// Logs that the group refuses other workers, because their parameters differ.
    pub(crate) fn refuses(self, refused: &Refused) {
        let group = self.0.name();
        let shares_by = self.0.terms();
        let Refused { workers, terms } = refused;
        tracing::warn!(
            target: TARGET,
            group,
            %shares_by,
            workers,
            configured = %terms,
            "workers refused"
        );
    }

    /// Logs a warning from the registry.
    pub(crate) fn warn(self, warning: Warning) {
        let group = self.0.name();
        match warning {
            Warning::ClockSetBack { by } => {
                tracing::warn!(
                    target: TARGET,
                    group,
                    by = %PlainDuration(by),
                    "fencing tokens are behind"
                );
            }
            Warning::TwoPrimaries => {
                tracing::warn!(target: TARGET, group, "server does not prevent two primaries");
            }
        }
    }

    /// Logs a change of assignment.
    pub(crate) fn changed(self, before: Option<&Lease<()>>, owned: Result<&Lease<()>, Reason>) {
        let describe = |lease: Option<&Lease<()>>| {
            lease.map_or_else(|| "nothing".to_owned(), ToString::to_string)
        };
        let reason = owned.err().map_or("granted", Reason::as_str);
        // A worker that is starting has nothing to add to the event `discover started`.
        if reason != Reason::Starting.as_str() {
            let group = self.0.name();
            let worker = self.0.worker_name();
            let before = describe(before);
            let owned = describe(owned.ok());
            tracing::info!(target: TARGET, group, worker, before, owned, reason, "tasks changed");
        }
    }

    pub(crate) fn granted(self, lease: &Lease<()>) {
        let token = lease.token();
        let (i, n) = pair_fields(self.pair_of(lease));
        tracing::trace!(
            target: TARGET,
            group = self.0.name(),
            owned = %lease,
            token,
            i,
            n,
            "lease granted"
        );
    }

    pub(crate) fn released(self, lease: &Lease<()>) {
        let token = lease.token();
        let (i, n) = pair_fields(self.pair_of(lease));
        tracing::trace!(
            target: TARGET,
            group = self.0.name(),
            owned = %lease,
            token,
            i,
            n,
            "lease released"
        );
    }

    /// Logs that the consumer has taken a change. A worker with pairs logs even a change to no
    /// lease, without `i` and `n`.
    pub(crate) fn handed_to_loop(self, lease: Option<&Lease<()>>) {
        let group = self.0.name();
        if let Some(lease) = lease {
            tracing::trace!(target: TARGET, group, owned = %lease, "lease handed to the loop");
        }
        if self.0.partitions().is_none() {
            let (i, n) = pair_fields(lease.map(|lease| lease.tasks().pair));
            tracing::trace!(target: TARGET, group, i, n, "pair handed to the loop");
        }
    }

    /// Returns the lease's pair, unless the group has partitions.
    fn pair_of(self, lease: &Lease<()>) -> Option<Pair> {
        if self.0.partitions().is_none() { Some(lease.tasks().pair) } else { None }
    }

    /// Logs a failed request, and the delay before its retry.
    pub(crate) fn failed(self, error: &RegistrationError, attempt: u32, delay: Duration) {
        let group = self.0.name();
        tracing::error!(
            target: TARGET,
            group,
            error = %printable(error),
            attempt,
            delay = %PlainDuration(delay),
            "registration failed"
        );
    }

    /// Logs a successful renewal.
    pub(crate) fn renewed(self, replicas: u32) {
        tracing::trace!(target: TARGET, group = self.0.name(), replicas, "registration completed");
    }

    pub(crate) fn lease_expired(self, after: Duration) {
        tracing::warn!(
            target: TARGET,
            group = self.0.name(),
            after = %PlainDuration(after),
            "lease expired"
        );
    }

    /// Logs that the registry has lost its record of the owners, so the workers reclaim their
    /// partitions.
    pub(crate) fn data_lost(self) {
        tracing::info!(target: TARGET, group = self.0.name(), "registry has lost data");
    }

    /// Logs a diagnostic of the pairs machine.
    pub(crate) fn report(self, diagnostic: Diagnostic) {
        let group = self.0.name();
        match diagnostic {
            Diagnostic::LeaseExpired { interval, after } => {
                tracing::warn!(
                    target: TARGET,
                    group,
                    interval,
                    after = %PlainDuration(after),
                    "lease expired"
                );
            }
            Diagnostic::ClockStepped { by } => {
                tracing::warn!(target: TARGET, group, by, "server clock stepped");
            }
            Diagnostic::RegistrationCompleted { interval, index, replicas, skew } => {
                tracing::trace!(
                    target: TARGET,
                    group,
                    interval,
                    index,
                    replicas,
                    skew,
                    "registration completed"
                );
            }
            Diagnostic::PairAgreed(pair) => {
                tracing::trace!(target: TARGET, group, i = pair.i(), n = pair.n(), "pair agreed");
            }
            Diagnostic::PairDisagreed { pair, previous } => {
                let (pi, pn) = pair_fields(previous);
                tracing::debug!(
                    target: TARGET,
                    group,
                    i = pair.i(),
                    n = pair.n(),
                    pi,
                    pn,
                    "pair disagreed"
                );
            }
            Diagnostic::NoPairImplied { previous } => {
                let (pi, pn) = pair_fields(previous);
                tracing::trace!(target: TARGET, group, pi, pn, "no pair implied");
            }
            Diagnostic::RegistrationScheduled { delay, expires } => {
                tracing::trace!(
                    target: TARGET,
                    group,
                    delay = %PlainDuration(delay),
                    expires = optional_duration(expires),
                    "next registration scheduled"
                );
            }
            _ => {}
        }
    }
}

/// Splits a pair into optional event fields.
fn pair_fields(pair: Option<Pair>) -> (Option<u32>, Option<u32>) {
    (pair.map(Pair::i), pair.map(Pair::n))
}

/// Escapes control characters, because an error can quote text from the store.
pub(crate) fn printable(error: &impl ToString) -> String {
    let mut text = String::new();
    for character in error.to_string().chars() {
        if character.is_control() {
            text.extend(character.escape_default());
        } else {
            text.push(character);
        }
    }
    text
}
