//! Builds each output from the state at the time of the poll.
//!
//! The outbox records only which kinds of output are pending. So after several inputs without a
//! poll, the caller gets the latest state and no outdated steps.

use core::time::Duration;

use super::hand_off::HandOffPhase;
use super::{Machine, NEVER};
use crate::pairs::hand_off::HandOff;
use crate::pairs::outbox::{OutputKind, Yielded};
use crate::pairs::output::{Diagnostic, Output, Reason};
use crate::pairs::registration::AttemptId;

impl Machine {
    /// Builds the output of this kind, or returns `None` if a later input made it obsolete.
    // This saves instructions. If it were inlined into the loop of `poll_output`, the compiler
    // would hoist the work of all match arms out of that loop, and do it on every poll.
    #[inline(never)]
    pub(super) fn build_output(&mut self, kind: OutputKind) -> Option<Output> {
        let report = match kind {
            OutputKind::Yield => return self.ownership_output(),
            OutputKind::Register if self.is_hand_off => {
                let attempt = AttemptId(self.attempts);
                let message = match self.phase {
                    HandOffPhase::Announcing => HandOff::Announce,
                    _ => HandOff::StandBy,
                };
                return Some(Output::HandOff { attempt, message });
            }
            OutputKind::Register => {
                // The registry must not count a request that the worker has given up (rule 6 in
                // `rules/pairs.md`). So convert the worker's timeout to server time by the lower
                // bound, which makes the registry's deadline come first.
                let not_after = self.clock.map(|clock| clock.earliest_at(self.request_deadline()));
                return Some(Output::Register { attempt: AttemptId(self.attempts), not_after });
            }
            OutputKind::LeaseExpired => Diagnostic::LeaseExpired {
                interval: self.outbox.expired_interval,
                after: Duration::from_nanos(self.outbox.expired_after),
            },
            OutputKind::ClockStepped => Diagnostic::ClockStepped { by: self.outbox.skew()? },
            OutputKind::RegistrationCompleted => Diagnostic::RegistrationCompleted {
                interval: self.interval,
                index: self.index,
                replicas: if self.replicas == 0 { None } else { Some(self.replicas) },
                skew: self.outbox.skew(),
            },
            OutputKind::Agreement => match (self.implied, self.outbox.previous) {
                (Some(pair), Some(previous)) if pair == previous => Diagnostic::PairAgreed(pair),
                (Some(pair), previous) => Diagnostic::PairDisagreed { pair, previous },
                (None, previous) => Diagnostic::NoPairImplied { previous },
            },
            OutputKind::RegistrationFailed => Diagnostic::RegistrationFailed {
                attempt: self.failures,
                delay: self.reported_delay().unwrap_or(Duration::ZERO),
            },
            OutputKind::RegistrationScheduled => Diagnostic::RegistrationScheduled {
                delay: self.reported_delay()?,
                expires: self.time_from_report_to(self.expire_at),
            },
        };
        Some(Output::Report(report))
    }

    /// Returns the `delay` for a diagnostic: the time until the next request, if one is scheduled.
    pub(super) fn reported_delay(&self) -> Option<Duration> {
        self.time_from_report_to(self.register_at)
    }

    /// Returns the time until `deadline`, or `None` if that is not set. It counts from the input
    /// that queued the diagnostic, because a poll is not told the time.
    fn time_from_report_to(&self, deadline: u64) -> Option<Duration> {
        if deadline == NEVER {
            return None;
        }
        Some(Duration::from_nanos(deadline - self.outbox.reported_at))
    }

    /// Returns the output that tells the caller what the worker owns now. Returns `None` if the
    /// worker owns nothing and the caller already knows that.
    fn ownership_output(&mut self) -> Option<Output> {
        let before = core::mem::replace(&mut self.outbox.yielded, Yielded::Nothing);
        let Some(lease) = self.lease() else {
            if before == Yielded::Nothing {
                return None;
            }
            return Some(self.expire_output(self.outbox.reason));
        };
        self.outbox.yielded = match (lease.share.pair(), before) {
            (Some(_), _) => Yielded::Pair,
            // The new share is the intersection of two different pairs, which no single `(i, n)`
            // describes. A caller that works only with `(i, n)` ignores it, and would keep working
            // on its old pair. So emit `Expire` first, and the new share at the next poll.
            (None, Yielded::Pair) => {
                self.outbox.push(OutputKind::Yield);
                return Some(self.expire_output(Reason::Rebalancing));
            }
            (None, _) => Yielded::Intersection,
        };
        Some(Output::Yield(lease))
    }

    /// Returns an `Expire`. Unless it is that of a graceful shutdown, records that the revoked
    /// tasks may still run, so that a shutdown does not take their `handle_drained` for its own.
    fn expire_output(&mut self, reason: Reason) -> Output {
        if !self.is_revoked() {
            self.is_earlier_drain_open = true;
        }
        Output::Expire(reason)
    }
}
