//! Tracks the loops that call `Partition::live()` on one clone of a `Partition`.
//!
//! Several loops can borrow one handle, so one pending `live()` does not prove that the handle is
//! idle. A loop counts as being in a job from when `live()` returns `true` to it until it waits in
//! `live()` again.
//!
//! A job can also run without a preceding call of `live()`. The probe detects such jobs, but it
//! cannot see into a spawned task, or into a combinator that has its own wakers, such as
//! `FuturesUnordered`.

use std::collections::BTreeSet;

/// The maximum number of callers that a handle tracks as being in a job. The set needs a bound,
/// because a short-lived caller never waits again, and so is never removed. Once the limit is
/// exceeded, the handle counts as busy permanently.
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
    /// Creates the state for the handle that is passed to the work. It counts as shared from the
    /// start, because any of the work's loops can borrow it.
    pub(in crate::ownership::partition) fn shared() -> Self {
        Self { may_be_shared: true, ..Self::default() }
    }

    /// Records a synchronous call such as `is_live()`. Such a call has no waker that would identify
    /// its loop, so from now on we must assume that the handle has several users.
    pub(in crate::ownership::partition) fn suspect_sharing(&mut self) {
        self.may_be_shared = true;
    }

    pub(in crate::ownership::partition) fn any_waits(&self) -> bool {
        self.waits > 0
    }

    /// Returns whether a loop on this handle may be in the middle of a job.
    ///
    /// Inside a combinator such as `FuturesUnordered`, we cannot see a loop that never calls
    /// `live()`. So if the handle is used inside such a combinator and may have a second user, it
    /// always counts as busy.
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

    /// Updates `may_be_shared` for a call of `live()`. The handle counts as having a single user
    /// only as long as every caller is [`Caller::Hidden`], and all of them use the same waker. For
    /// any other kind of caller, this sets the flag, but the flag has no effect unless the handle
    /// also has a hidden caller.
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
/// A loop that the probe cannot see is identified by two addresses. The waker's address
/// distinguishes async tasks, and the address of the pinned `live()` future distinguishes the loops
/// within one task.
///
/// If one loop uses several addresses, it merely looks busier than it is. The opposite case is
/// dangerous: loops in one spawned task that box each call can get the same address. They then
/// count as one loop, and a job can be missed. The documentation of `Partition::live` lists this
/// limitation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Caller {
    /// Any loop that the partition's probe polls with its own waker. These need no separate
    /// identities, because the probe sees whether one of them is in a job.
    Probed,
    /// A loop that runs within a probe's poll, but which the partition's probe cannot see. It is
    /// inside a combinator that has its own wakers, or inside another partition's probe.
    Hidden { waker: usize, call: usize },
    /// A loop in an async task that no probe polls.
    Spawned { waker: usize, call: usize },
    /// Stands for the callers beyond [`MAX_CALLERS`]. It never waits, so it stays in `in_job`.
    Overflow,
}
