//! Builds each output from the state at the time of the poll.
//!
//! The outbox records only which kinds of output are pending. So after several inputs without a
//! poll, the caller gets the latest state and no outdated steps.

use core::time::Duration;

use super::hand_off::Phase;
use super::{Machine, NEVER};
use crate::pairs::hand_off::HandOff;
use crate::pairs::outbox::{Kind, Yielded};
use crate::pairs::output::{Diagnostic, Output, Reason};
use crate::pairs::registration::AttemptId;

impl Machine {
    /// Builds the output of this kind, or returns `None` if a later input made it obsolete.
    // Not inlined: in the loop around it, what the arms compute would be hoisted out and computed
    // for every output, whichever it is.
    #[inline(never)]
    pub(super) fn output(&mut self, kind: Kind) -> Option<Output> {
        let report = match kind {
            Kind::Yield => return self.change(),
            Kind::Register if self.is_hand_off => {
                let attempt = AttemptId(self.attempts);
                let message = match self.phase {
                    Phase::Announcing => HandOff::Announce,
                    _ => HandOff::StandBy,
                };
                return Some(Output::HandOff { attempt, message });
            }
            Kind::Register => {
                // The registry must not count a request that the worker has given up (rule 6). The
                // lower bound on the server's time makes the registry's deadline the earlier one.
                let not_after = self.clock.map(|clock| clock.earliest_at(self.request_deadline()));
                return Some(Output::Register { attempt: AttemptId(self.attempts), not_after });
            }
            Kind::LeaseExpired => Diagnostic::LeaseExpired {
                interval: self.outbox.expired_interval,
                after: Duration::from_nanos(self.outbox.expired_after),
            },
            Kind::ClockStepped => Diagnostic::ClockStepped { by: self.outbox.skew()? },
            Kind::RegistrationCompleted => Diagnostic::RegistrationCompleted {
                interval: self.interval,
                index: self.index,
                replicas: Some(self.replicas).filter(|&replicas| replicas != 0),
                skew: self.outbox.skew(),
            },
            Kind::Agreement => match (self.implied, self.outbox.previous) {
                (Some(pair), Some(previous)) if pair == previous => Diagnostic::PairAgreed(pair),
                (Some(pair), previous) => Diagnostic::PairDisagreed { pair, previous },
                (None, previous) => Diagnostic::NoPairImplied { previous },
            },
            Kind::RegistrationFailed => Diagnostic::RegistrationFailed {
                attempt: self.failures,
                delay: self.reported_delay().unwrap_or(Duration::ZERO),
            },
            Kind::RegistrationScheduled => Diagnostic::RegistrationScheduled {
                delay: self.reported_delay()?,
                expires: (self.expire_at != NEVER)
                    .then(|| Duration::from_nanos(self.expire_at - self.outbox.reported_at)),
            },
        };
        Some(Output::Report(report))
    }

    /// Returns the time from the latest diagnostic to the next request, if one is scheduled.
    pub(super) fn reported_delay(&self) -> Option<Duration> {
        (self.register_at != NEVER)
            .then(|| Duration::from_nanos(self.register_at - self.outbox.reported_at))
    }

    /// Returns the output that tells the caller what the worker owns now. Returns `None` if the
    /// worker owns nothing and the caller already knows that.
    fn change(&mut self) -> Option<Output> {
        let before = core::mem::replace(&mut self.outbox.yielded, Yielded::Nothing);
        let Some(lease) = self.lease() else {
            return (before != Yielded::Nothing).then_some(Output::Expire(self.outbox.reason));
        };
        self.outbox.yielded = match (lease.share.pair(), before) {
            (Some(_), _) => Yielded::Pair,
            // A caller that only knows pairs ignores a share without one, and would keep working on
            // its old pair. So emit `Expire` first, and the new share at the next poll.
            (None, Yielded::Pair) => {
                self.outbox.push(Kind::Yield);
                return Some(Output::Expire(Reason::Rebalancing));
            }
            (None, _) => Yielded::Intersection,
        };
        Some(Output::Yield(lease))
    }
}
