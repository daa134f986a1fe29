//! The lease that one worker's guard holds in the old registry.
//!
//! The registry never admits guards and old workers at the same time, so if a guard has a lease, no
//! old worker has one. The exception is data loss, after which the registry admits a guard without
//! knowing about the old leases. The guard then waits, on its own clock, until those leases must
//! have expired.

use core::time::Duration;

use crate::partitions::{Answer, Era, Machine, Output, Renewed, Request, Terms};
use crate::{Instant, WorkerId};

/// Whether the old registry's latest reply rules out leases of old workers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// An old worker may hold a lease.
    Wait,
    /// No old worker holds a lease, and none can get one during the guard's own lease of two
    /// intervals. No old worker had a fencing token greater than `token`.
    Clear { token: i64 },
}

/// Runs a [`Machine`] for the guard in the old registry, and judges its answers.
#[derive(Clone, Debug)]
pub(super) struct GuardMembership {
    machine: Machine,
    /// When the latest request was sent.
    sent: Instant,
    /// The longest interval of any group that was seen under the old name, in milliseconds. The old
    /// workers' leases last at most twice this long.
    longest_interval: u32,
    /// The current era of the guards' table, and when this guard learned of it. This is `None`
    /// until the registry announces an era, and again after it has refused the guard.
    era: Option<(Era, Instant)>,
    /// The time until which the old workers are kept out, according to the latest `Clear` verdict.
    clear_until: Instant,
    /// The greatest fencing token that the old registry has granted to this guard.
    token: i64,
    /// Whether the latest answer showed workers with other parameters under the old name. Either
    /// those workers hold the name and this guard was refused, or the guards hold it and those
    /// workers are refused.
    is_contested: bool,
}

impl GuardMembership {
    pub(super) fn new(worker: WorkerId, terms: Terms, now: Instant) -> Self {
        Self {
            machine: Machine::new(worker, terms, now, Duration::ZERO, Duration::ZERO),
            sent: now,
            longest_interval: terms.interval_millis,
            era: None,
            clear_until: Instant::ORIGIN,
            token: 0,
            is_contested: false,
        }
    }

    pub(super) const fn is_contested(&self) -> bool {
        self.is_contested
    }

    /// Starts a renewal, and abandons any earlier one.
    pub(super) fn handle_renewal(&mut self, now: Instant) {
        self.machine.handle_hurry(now);
    }

    /// Returns the next request of the current renewal. A renewal takes several requests if the
    /// guard must first learn the era.
    ///
    /// The machine's other outputs are dropped, because a guard does not need them.
    pub(super) fn poll_request(&mut self, now: Instant) -> Option<Request> {
        loop {
            if let Output::Ask(request) = self.machine.poll_output()? {
                self.sent = now;
                return Some(request);
            }
        }
    }

    /// Handles the old registry's answer to request `number`, and returns whether it rules out
    /// leases of old workers.
    pub(super) fn handle_answer(&mut self, now: Instant, number: u64, answer: &Answer) -> Verdict {
        self.machine.handle_answer(now, number, answer.clone());
        // The guards' group has one partition, on which nobody works. So if that partition is
        // revoked, it can be released at once.
        self.machine.handle_finished(now);
        self.is_contested = matches!(
            answer,
            Answer::Occupied { .. } | Answer::Renewed(Renewed { refused: Some(_), .. })
        );
        match answer {
            Answer::Renewed(renewed) => return self.judge(now, renewed),
            Answer::NewEra { era, .. } if self.era.is_none_or(|(known, _)| known != *era) => {
                self.era = Some((*era, now));
            }
            Answer::Occupied { terms, .. } => {
                self.longest_interval = self.longest_interval.max(terms.interval_millis);
                self.era = None;
                self.clear_until = Instant::ORIGIN;
            }
            _ => {}
        }
        Verdict::Wait
    }

    /// Returns when to ask again, if the old group has stopped renewing and can be taken over
    /// within a sixteenth of an interval.
    ///
    /// Without this extra request, the guard would next be renewed with the worker's next request,
    /// which with pairs can be a whole interval away. By then, the old registry may have deleted
    /// the old group's data as expired. The guard cannot tell that from data loss, so it would have
    /// to wait two more intervals.
    pub(super) fn imminent_takeover(&self, now: Instant) -> Option<Instant> {
        // A refusal clears `era`. If it is set, the guard was not refused, so there is no old group
        // to take over from.
        if self.era.is_some() {
            return None;
        }
        let soon = Duration::from_millis(self.machine.terms().interval_millis.into()) / 16;
        // After a refusal, the machine schedules a request for the time when the old group's leases
        // will have expired.
        self.machine.poll_timeout().filter(|&deadline| deadline < now.saturating_add(soon))
    }

    /// Returns `Clear` if the guard holds a lease, and no lease of an old worker can be left.
    fn judge(&mut self, now: Instant, renewed: &Renewed) -> Verdict {
        if let Some(granted) = &renewed.has {
            self.token = self.token.max(granted.token);
        }
        // Revision 0 in a renewal means that another guard has withheld the assignment. That
        // happens if the old registry is itself the target of an earlier move, which has not
        // finished yet. Such a renewal does not prove that no old worker has a lease.
        let is_member = renewed.revision != 0 && now < self.machine.leased_until();
        // While the registry recovers from data loss (`is_filling`), it does not know about the old
        // workers' leases. They have still certainly expired in two cases: this guard has kept the
        // old workers out without interruption, or it has waited for a whole lease since the loss.
        let have_old_leases_expired =
            !renewed.is_filling || now < self.clear_until || self.has_outwaited_old_leases();
        if !(is_member && have_old_leases_expired) {
            return Verdict::Wait;
        }
        self.clear_until = self.machine.leased_until();
        Verdict::Clear { token: self.token }
    }

    /// Returns whether every lease from before this era has expired, allowing for clock drift of 1
    /// part in 64.
    fn has_outwaited_old_leases(&self) -> bool {
        let lease = 2 * Duration::from_millis(self.longest_interval.into());
        self.era.is_some_and(|(_, since)| self.sent >= since.saturating_add(lease + lease / 64))
    }
}
