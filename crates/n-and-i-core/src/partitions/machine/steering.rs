//! The inputs that change what a running worker should own: plans (rule 11), and drain and resume (rule 12).

use super::output::Reason;
use super::{Machine, Phase};
use crate::partitions::set::PartitionSet;
use crate::time::Instant;

impl Machine {
    /// Follows a plan: revokes the partitions outside `planned`, and acquires the others as they become free. `None`
    /// shares by count. Partitions that are out of range are ignored, and so is an unchanged plan.
    ///
    /// No plan can give a partition two owners. But a partition that is in no member's plan stays unowned.
    pub fn handle_plan(&mut self, now: Instant, planned: Option<PartitionSet>) {
        let now = self.advance(now);
        let planned =
            planned.map(|set| set.intersection(&PartitionSet::all(self.terms.partitions)));
        if !self.plan.replace(planned) || !self.phase.takes_partitions() {
            return;
        }
        if let Some(planned) = self.plan.enforced() {
            let was_owner = self.lease().is_some();
            self.holdings.revoke_except(now, planned);
            if was_owner {
                self.idle_reason = Reason::Rebalancing;
            }
        }
        if self.plan.wanted().is_none()
            || self.lacks_planned()
            || self.holdings.has_pending_release()
        {
            self.announce_change(now);
        }
    }

    /// Revokes every partition and gives up the worker's share, until [`Machine::handle_resume`]. The worker keeps
    /// renewing, so it stays in the group's view, unless it would [keep other workers out](super::Diagnostic::FallsSilent).
    /// Does nothing if the worker is drained or shuts down.
    #[doc(alias = "cordon")]
    pub fn handle_drain(&mut self, now: Instant) {
        let now = self.advance(now);
        if self.phase.takes_partitions() {
            (self.phase, self.idle_reason) = (Phase::Drained, Reason::Drained);
            self.holdings.revoke_all(now);
            self.announce_change(now);
        }
    }

    /// Makes a drained worker a member again. Does nothing for any other worker.
    #[doc(alias = "uncordon")]
    pub fn handle_resume(&mut self, now: Instant) {
        let now = self.advance(now);
        if self.is_drained() {
            (self.phase, self.idle_reason) = (Phase::Member, Reason::Rebalancing);
            self.announce_change(now);
        }
    }

    /// Returns whether the worker was told to drain. Its [revoked partitions](Machine::giving) may still be in use.
    pub fn is_drained(&self) -> bool {
        self.phase == Phase::Drained
    }

    /// Returns whether the worker waits for a partition of its plan.
    fn lacks_planned(&self) -> bool {
        self.plan.enforced().is_some_and(|set| !self.holdings.missing(set).is_empty())
    }

    /// Sends a request now, or after the answer to the one in flight. Abandoning that one could starve renewals.
    fn announce_change(&mut self, now: Instant) {
        if self.exchange.is_in_flight() {
            self.exchange.mark_outdated();
        } else {
            self.queue_request(now);
        }
    }
}
