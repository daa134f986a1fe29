//! Tracks the loops that call `Partition::live()` on one clone of a `Partition`.
//!
//! Several loops can borrow one handle, so one pending `live()` does not prove that the handle is
//! idle. A loop counts as being in a job from when `live()` returns `true` to it until it waits in
//! `live()` again.
//!
//! The probe finds the jobs that no call of `live()` announces. But it cannot see into a spawned
//! task, or behind a combinator that has its own wakers, such as `FuturesUnordered`.

use std::collections::BTreeSet;

/// The most callers that a handle tracks as being in a job. A short-lived caller never waits again,
/// and so is never removed. Beyond this limit, the handle counts as busy for good.
const MAX_CALLERS: usize = 1_024;

/// What the calls of `live()` on one handle have shown about its loops.
#[derive(Clone, Default, Debug)]
pub(in crate::ownership::partition) struct Loops {
    /// How many calls of `live()` are pending.
    waits: u32,
    /// The loops whose latest call of `live()` returned `true`.
    in_job: BTreeSet<Caller>,
    /// The address of the waker with which the first [hidden](Caller::Hidden) caller was polled.
    hidden_waker: Option<usize>,
    /// Whether the handle may have a user other than that hidden caller.
    may_be_shared: bool,
}

impl Loops {
    /// For the handle that the work receives, which any of its loops can borrow.
    pub(in crate::ownership::partition) fn shared() -> Self {
        Self { may_be_shared: true, ..Self::default() }
    }

    /// Records a question such as `is_live()`. It comes without a waker, so it may be from any
    /// loop, and the handle may have several users from now on.
    pub(in crate::ownership::partition) fn suspect_sharing(&mut self) {
        self.may_be_shared = true;
    }

    pub(in crate::ownership::partition) fn any_waits(&self) -> bool {
        self.waits > 0
    }

    /// Returns whether a loop on this handle may be in the middle of a job.
    ///
    /// Behind a combinator such as `FuturesUnordered`, a loop that never calls `live()` is
    /// invisible. So a handle that is used there, and may have a second user, always counts as
    /// busy.
    pub(in crate::ownership::partition) fn may_be_in_job(&self) -> bool {
        let may_hide_a_loop = self.hidden_waker.is_some() && self.may_be_shared;
        !self.in_job.is_empty() || may_hide_a_loop
    }

    /// Records that `live()` has returned `true` to this caller, who may now start a job.
    pub(super) fn admit(&mut self, caller: Caller) {
        self.record(caller);
        let tracked = if self.in_job.len() < MAX_CALLERS { caller } else { Caller::Overflow };
        self.in_job.insert(tracked);
    }

    /// Records that this caller waits in `live()`, so its previous job has ended.
    pub(super) fn begin_wait(&mut self, caller: Caller) {
        self.record(caller);
        self.in_job.remove(&caller);
        self.waits += 1;
    }

    pub(super) fn end_wait(&mut self) {
        self.waits -= 1;
    }

    /// Notes whether the handle may have several users, which matters only if one of them is
    /// hidden. The handle counts as having one user for as long as every call is hidden and has the
    /// same waker.
    fn record(&mut self, caller: Caller) {
        let is_only_user = match caller {
            Caller::Hidden { waker, .. } => {
                let first_waker = *self.hidden_waker.get_or_insert(waker);
                first_waker == waker
            }
            _ => false,
        };
        if !is_only_user {
            self.may_be_shared = true;
        }
    }
}

/// Identifies a loop that calls `live()`.
///
/// Where the probe cannot see, the waker's address tells async tasks apart, and the address of the
/// pinned call tells the loops of one task apart. A loop that uses several addresses only looks
/// busier than it is. But loops of one spawned task that box each call can get the same address.
/// They then count as one loop, and a job can be missed. The documentation of `Partition::live`
/// lists this limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Caller {
    /// Any loop that the partition's probe polls with its own waker. These need no separate
    /// identities, because the probe sees whether one of them is in a job.
    Probed,
    /// A loop within a probe's poll, behind a combinator with its own wakers or another partition's
    /// probe.
    Hidden { waker: usize, call: usize },
    /// A loop in an async task that no probe polls.
    Spawned { waker: usize, call: usize },
    /// Stands for the callers beyond [`MAX_CALLERS`]. It never waits, so it stays in `in_job`.
    Overflow,
}
