//! Tracks who could be in the middle of a job on a partition. When in doubt, a holder counts as
//! busy.
//!
//! When the lease has expired and the time for finishing jobs is over, another worker may get the
//! partition. The work may then be kept only if no job is running. The library cannot see jobs, but
//! it can see who has a handle on the partition. Each such holder must be waiting in
//! `Partition::live()`, or be a parent that only hands out clones.

use slab::Slab;

use super::probe::loops::Loops;

/// The holders of one partition: every clone of its `Partition`, and every supervisor. A supervisor
/// polls the partition's work, and drops it at the drain deadline.
#[derive(Clone, Default, Debug)]
pub(super) struct Holders(Slab<Holder>);

#[derive(Clone, Copy, Debug)]
pub(super) struct HolderId(usize);

impl Holders {
    pub(super) fn insert(&mut self, holder: Holder) -> HolderId {
        HolderId(self.0.insert(holder))
    }

    pub(super) fn get_mut(&mut self, id: HolderId) -> &mut Holder {
        &mut self.0[id.0]
    }

    pub(super) fn remove(&mut self, id: HolderId) -> Holder {
        self.0.remove(id.0)
    }

    /// Returns whether the work is doing nothing but waiting in `live()`, so that it may be kept.
    ///
    /// At least one holder must actually be waiting. If all holders are merely passive, the work
    /// has not called `live()`, and so has not asked to be kept.
    pub(super) fn all_wait(&self) -> bool {
        self.0.iter().all(|(_, holder)| holder.is_idle())
            && self.0.iter().any(|(_, holder)| holder.loops.any_waits())
    }

    /// Returns whether any holder was told that the lease has ended, and has not gone on to wait in
    /// `live()`. Its loop may have quit, so the work must restart instead of resuming.
    pub(super) fn any_saw_end(&self) -> bool {
        self.0.iter().any(|(_, holder)| holder.saw_end)
    }
}

/// What is known about one clone of a `Partition`, or one supervisor. The default counts as busy.
#[derive(Clone, Default, Debug)]
pub(super) struct Holder {
    /// Whether the holder is assumed to run no job, even though it is not waiting in `live()`. This
    /// applies to a parent that only hands out clones, and to a supervisor that has found no job in
    /// its work.
    is_passive: bool,
    /// Whether it was told that the partition is not live, and has not waited in `live()` since.
    saw_end: bool,
    /// The loops that call `live()` on this handle.
    pub(super) loops: Loops,
}

impl Holder {
    /// Returns the holder for the handle that is passed to the work. Until the work uses that
    /// handle to query the lease, it counts as a parent that only hands out clones. It also counts
    /// as shared, because any of the work's loops can borrow it.
    pub(super) fn passive() -> Self {
        Self { is_passive: true, saw_end: false, loops: Loops::shared() }
    }

    pub(super) fn set_passive(&mut self, is_passive: bool) {
        self.is_passive = is_passive;
    }

    /// Records the result that a check such as `is_live()` has returned to the holder.
    ///
    /// We cannot tell which loop made the check. So from now on, assume that several loops share
    /// this handle, and that some of them may be invisible to the library.
    pub(super) fn observe(&mut self, is_live: bool) {
        if !is_live {
            self.saw_end = true;
        }
        self.loops.suspect_sharing();
    }

    /// Records that the holder did not quit after it saw the lease end, but is waiting in `live()`.
    pub(super) fn forget_end(&mut self) {
        self.saw_end = false;
    }

    pub(super) fn saw_end(&self) -> bool {
        self.saw_end
    }

    /// Returns whether the holder certainly runs no job, and will go on if the partition returns.
    pub(super) fn is_idle(&self) -> bool {
        let runs_no_job = self.is_passive || self.loops.any_waits();
        runs_no_job && !self.loops.may_be_in_job() && !self.saw_end
    }
}
