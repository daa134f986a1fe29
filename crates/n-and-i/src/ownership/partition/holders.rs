//! Tracks who could be in the middle of a job on a partition. In doubt, a holder counts as busy.
//!
//! When the lease has expired and the time for finishing jobs is over, another worker may get the
//! partition. The work may then be kept only if no job is running. The library cannot see jobs, but
//! it can see who has a handle on the partition. Each such holder must be waiting in
//! `Partition::live()`, or be a parent that only hands out clones.

use slab::Slab;

use super::probe::loops::Loops;

/// Every clone of a `Partition`, and every supervisor, which polls the partition's work and drops
/// it at the drain deadline.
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

    /// Returns whether the work waits in `live()` and does nothing else, so that it may be kept. At
    /// least one holder must wait: work whose holders are all passive has not asked to be kept.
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
    /// Whether it counts as running no job, although it does not wait in `live()`: a parent that
    /// only hands out clones, or a supervisor that has found no job in its work.
    is_passive: bool,
    /// Whether it was told that the partition is not live, and has not waited in `live()` since.
    saw_end: bool,
    /// The loops that call `live()` on this handle.
    pub(super) loops: Loops,
}

impl Holder {
    /// Returns the holder for the handle that the work receives. Until it asks about the lease, it
    /// counts as a parent that only hands out clones. Any of the work's loops can borrow it.
    pub(super) fn passive() -> Self {
        Self { is_passive: true, saw_end: false, loops: Loops::shared() }
    }

    pub(super) fn set_passive(&mut self, is_passive: bool) {
        self.is_passive = is_passive;
    }

    /// Records what a check such as `is_live()` has told the holder. The check may come from any
    /// loop, so from now on assume that several loops share this handle, some of which the library
    /// may be unable to see.
    pub(super) fn observe(&mut self, is_live: bool) {
        if !is_live {
            self.saw_end = true;
        }
        self.loops.suspect_sharing();
    }

    /// Records that a holder that saw the lease end has not quit, but waits in `live()`.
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
