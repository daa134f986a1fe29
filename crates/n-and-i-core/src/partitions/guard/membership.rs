//! One worker's membership in the old registry.
//!
//! The guards and the old workers refuse each other, so a guard with a lease proves that no old
//! worker has one. The exception is data loss, after which the registry admits a guard without
//! knowing of the old leases. The guard then waits them out on its own clock.

use core::time::Duration;

use crate::partitions::{Answer, Era, Machine, Output, Renewed, Request, Terms};
use crate::{Instant, WorkerId};

/// What the latest reply of the old registry allows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// An old worker may hold a lease.
    Wait,
    /// No old worker holds a lease, or gets one during the guard's own lease of two intervals. None
    /// had a greater fencing token than this.
    Clear { token: i64 },
}

/// Runs a [`Machine`] for the guard in the old registry, and judges its answers.
#[derive(Clone, Debug)]
pub(super) struct GuardMembership {
    machine: Machine,
    /// When the latest request was sent.
    sent: Instant,
    /// The longest interval of any group that was seen under the old name, in milliseconds. The old
    /// workers' leases last two of those at most.
    longest_interval: u32,
    /// The current lifetime (era) of the guards' table, and when this guard learned of it. Data
    /// loss starts a new one. `None` before the guard is first told of one, and after a refusal.
    era: Option<(Era, Instant)>,
    /// Until when the latest `Clear` keeps old workers out.
    clear_until: Instant,
    /// The greatest fencing token that the old registry has granted to this guard.
    token: i64,
    /// Whether the latest answer showed workers with other parameters under the old name: either
    /// they have refused the guard, or the guards keep them out.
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

    /// Returns the next request of this renewal, which takes several if the guard must first learn
    /// the era. The machine's other outputs are of no use to a guard, and are dropped.
    pub(super) fn poll_request(&mut self, now: Instant) -> Option<Request> {
        loop {
            if let Output::Ask(request) = self.machine.poll_output()? {
                self.sent = now;
                return Some(request);
            }
        }
    }

    /// Handles the old registry's answer to request `number`, and returns what it allows.
    pub(super) fn handle_answer(&mut self, now: Instant, number: u64, answer: &Answer) -> Verdict {
        self.machine.handle_answer(now, number, answer.clone());
        // The guards' group has one partition, on which nobody works. If it is revoked, there is
        // nothing to drain.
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

    /// Returns when to ask again, if an old group that has stopped renewing can be taken over
    /// within a sixteenth of an interval.
    ///
    /// The worker's next request may come too late for that: with pairs, it renews its guard only
    /// once per interval. If the old group's data has expired by then, that looks like data loss,
    /// and the guard must wait two more intervals.
    pub(super) fn imminent_takeover(&self, now: Instant) -> Option<Instant> {
        // A guard that knows an era has not been refused since, so there is nobody to take over
        // from.
        if self.era.is_some() {
            return None;
        }
        let soon = Duration::from_millis(self.machine.terms().interval_millis.into()) / 16;
        // A refused machine schedules a request for when the old group's leases will have expired.
        self.machine.poll_timeout().filter(|&deadline| deadline < now.saturating_add(soon))
    }

    /// Returns `Clear` if the guard holds a lease, and no lease of an old worker can be left.
    fn judge(&mut self, now: Instant, renewed: &Renewed) -> Verdict {
        if let Some(granted) = &renewed.has {
            self.token = self.token.max(granted.token);
        }
        // Revision 0 in a renewal means that another guard has withheld the assignment: the old
        // registry is itself the target of an earlier move, and still waits for that to finish.
        // Such a renewal does not prove that no old worker has a lease.
        let is_member = renewed.revision != 0 && now < self.machine.leased_until();
        // A registry that recovers from data loss (`is_filling`) does not know of the old workers'
        // leases. Even so, none is left if this guard has kept them out without a gap, or has
        // waited for a whole lease since the loss.
        let have_old_leases_expired =
            !renewed.is_filling || now < self.clear_until || self.has_outwaited_old_leases();
        if !(is_member && have_old_leases_expired) {
            return Verdict::Wait;
        }
        self.clear_until = self.machine.leased_until();
        Verdict::Clear { token: self.token }
    }

    /// Returns whether every lease from before this era has expired, on clocks that differ by up to
    /// 1 part in 64.
    fn has_outwaited_old_leases(&self) -> bool {
        let lease = 2 * Duration::from_millis(self.longest_interval.into());
        self.era.is_some_and(|(_, since)| self.sent >= since.saturating_add(lease + lease / 64))
    }
}
