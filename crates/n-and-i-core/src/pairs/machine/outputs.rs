//! Builds each output from the state at the time of the poll.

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

    pub(super) fn reported_delay(&self) -> Option<Duration> {
        (self.register_at != NEVER)
            .then(|| Duration::from_nanos(self.register_at - self.outbox.reported_at))
    }

    /// Returns the current ownership, unless the caller already knows that the worker owns nothing.
    fn change(&mut self) -> Option<Output> {
        let before = core::mem::replace(&mut self.outbox.yielded, Yielded::Nothing);
        let Some(lease) = self.lease() else {
            return (before != Yielded::Nothing).then_some(Output::Expire(self.outbox.reason));
        };
        self.outbox.yielded = match (lease.share.pair(), before) {
            (Some(_), _) => Yielded::Pair,
            // This share has no pair to replace the caller's with, so revoke that pair first.
            (None, Yielded::Pair) => {
                self.outbox.push(Kind::Yield);
                return Some(Output::Expire(Reason::Rebalancing));
            }
            (None, _) => Yielded::Intersection,
        };
        Some(Output::Yield(lease))
    }
}
