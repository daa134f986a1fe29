//! Keeps the consumer's [`Lease`] in step with the lease of the pairs machine.
//!
//! In a graceful shutdown, the worker drains: it waits for the consumer's running jobs, at most
//! until the drain deadline.

use n_and_i_core::{Instant, Machine};

use crate::ownership::{Lease, LeaseGrant, Reason, Tasks};
use crate::worker::driver::publisher::Publisher;

/// The lease that has ended in a shutdown. The [`Publisher`] has the current one.
#[derive(Default)]
pub(super) struct Leases {
    /// `None` unless the worker drains.
    drain: Option<Drain>,
}

/// What a graceful shutdown waits for.
enum Drain {
    /// The jobs of this lease.
    Jobs(Lease<()>),
    /// Nothing, because the consumer had no lease.
    Nothing,
}

impl Leases {
    /// Publishes a lease from the machine, or makes the consumer idle if that lease gives it no
    /// tasks, as while the group's size changes.
    pub(super) fn own(publisher: &mut Publisher, lease: &n_and_i_core::Lease) {
        let group = &publisher.hub.group;
        match Tasks::from_share(lease.share, group.partitions()) {
            Ok(tasks) => drop(publisher.own(LeaseGrant::from_pairs(lease, tasks))),
            Err(reason) => drop(publisher.own_nothing(reason)),
        }
    }

    /// Ends the consumer's lease. In a shutdown, also starts to wait for its jobs.
    pub(super) fn own_nothing(&mut self, publisher: &mut Publisher, reason: Reason) {
        let ended = publisher.own_nothing(reason);
        if reason == Reason::Stopped {
            self.drain = Some(ended.map_or(Drain::Nothing, Drain::Jobs));
        }
    }

    /// Copies the machine's deadlines to the consumer's current or draining lease. Replaces a
    /// current lease that the consumer has already seen expire.
    pub(super) fn copy_deadlines(&self, publisher: &mut Publisher, machine: &Machine) {
        if let Some(lease) = machine.lease() {
            if !publisher.renew(lease.ends, lease.drain_until) {
                Self::own(publisher, &lease);
            }
        } else if let Some(Drain::Jobs(lease)) = &self.drain
            && let Some(deadline) = machine.drain_until()
        {
            lease.drain_deadline().set(deadline);
        }
    }

    /// Returns until when the shutdown waits for jobs, or `None` unless the worker drains. With
    /// nothing to wait for, that time is in the past.
    pub(super) fn drain_deadline(&self) -> Option<Instant> {
        match self.drain.as_ref()? {
            Drain::Jobs(lease) => Some(lease.drain_window().deadline()),
            Drain::Nothing => Some(Instant::ORIGIN),
        }
    }

    /// Ends the drain if its deadline has passed, and returns whether it has.
    pub(super) fn take_missed_deadline(&mut self, now: Instant) -> bool {
        let is_missed = self.drain_deadline().is_some_and(|deadline| deadline <= now);
        if is_missed {
            self.drain = None;
        }
        is_missed
    }

    /// Ends the drain because the jobs are done. Their deadline moves to `now`, because another
    /// worker may take the tasks from now on.
    pub(super) fn end_drain(&mut self, now: Instant) {
        if let Some(Drain::Jobs(lease)) = self.drain.take() {
            lease.drain_deadline().set(now);
        }
    }
}
