//! Builds each output from the state at the time of the poll.
//!
//! The outbox records only which kinds of output are pending, not their contents. So a caller that
//! passes several inputs before it polls sees only the latest state, and none of the intermediate
//! ones.

use core::num::NonZeroU32;

use super::Machine;
use super::outbox::OutputKind;
use super::requests::Request;
use crate::pairs::hand_off::HandOff;
use crate::pairs::output::{Diagnostic, Output};

impl Machine {
    /// Builds the output of this kind, or returns `None` if a later input made it obsolete.
    // `inline(never)` saves instructions. If this function were inlined into the loop of
    // `poll_output`, the compiler would hoist the work of all match arms out of that loop, and do
    // it on every poll.
    #[inline(never)]
    pub(super) fn build_output(&mut self, kind: OutputKind) -> Option<Output> {
        let report = match kind {
            OutputKind::Ownership => {
                let output = self.outbox.ownership_output(self.lease())?;
                // Unless a shutdown caused this `Expire`, record that the caller now has jobs to
                // drain. If a shutdown follows, the caller's next `handle_drained` may refer to
                // these jobs instead of the ones that the shutdown revoked.
                if matches!(output, Output::Expire(_)) && !self.hand_offs.has_revoked() {
                    self.ownership.open_drain();
                }
                return Some(output);
            }
            OutputKind::Request => return self.request_output(),
            OutputKind::LeaseExpired => self.outbox.expiry()?,
            OutputKind::ClockStepped => Diagnostic::ClockStepped { by: self.clock?.skew()? },
            OutputKind::RegistrationCompleted => {
                let last = self.membership.last()?;
                Diagnostic::RegistrationCompleted {
                    interval: last.interval,
                    index: last.index,
                    replicas: last.replicas.map(NonZeroU32::get),
                    skew: self.clock?.skew(),
                }
            }
            OutputKind::Agreement => self.outbox.agreement(self.membership.last()?.pair),
            OutputKind::RegistrationFailed => Diagnostic::RegistrationFailed {
                attempt: self.retries.failures(),
                delay: self.outbox.time_until(self.requests.due()).unwrap_or_default(),
            },
            OutputKind::RegistrationScheduled => Diagnostic::RegistrationScheduled {
                delay: self.outbox.time_until(self.requests.due())?,
                expires: self.outbox.time_until(self.membership.expiry()),
            },
        };
        Some(Output::Report(report))
    }

    fn request_output(&self) -> Option<Output> {
        let (attempt, request) = self.requests.in_flight()?;
        Some(match request {
            Request::Registration => {
                // The registry must not count a request that has already timed out on the worker
                // (rule 6 in `rules/pairs.md`). So send the timeout along, converted to server
                // time. Use the lower bound of that time, so that the registry's deadline passes
                // before the worker's.
                let timeout = self.requests.deadline()?;
                let not_after = self.clock.map(|clock| clock.latest().earliest_at(timeout));
                Output::Register { attempt, not_after }
            }
            Request::Poll => Output::HandOff { attempt, message: HandOff::StandBy },
            Request::Announcement { .. } => Output::HandOff { attempt, message: HandOff::Announce },
        })
    }
}
