//! The input and output of the planner.

use alloc::vec::Vec;

use crate::partitions::placement::load::Load;

/// A worker that may own partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Worker {
    /// Its relative capacity. Zero counts as one.
    pub weight: u32,
    /// Whether the worker has joined or changed its weight since the last plan. The planner
    /// normally leaves idle partitions alone, but moves them too if that is needed to give a new
    /// worker its share.
    pub is_new: bool,
    /// Whether the worker is closed to further partitions. A closed worker receives a partition
    /// only if that partition would otherwise have no owner.
    pub is_closed: bool,
}

impl Worker {
    /// Returns a worker that is neither new nor closed.
    pub const fn new(weight: u32) -> Self {
        Self { weight, is_new: false, is_closed: false }
    }

    /// Returns the weight as a divisor, which is at least one.
    pub(in crate::partitions::placement) fn capacity(self) -> f64 {
        f64::from(self.weight.max(1))
    }
}

/// A partition to place. Its fields refer to workers by index, and any index that is out of range
/// is ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// Its smoothed load.
    pub load: Load,
    /// Its current owner.
    pub owner: Option<usize>,
    /// Workers that must not own it, unless no other worker can.
    pub avoid: Vec<usize>,
    /// Whether the partition must stay with its current owner, even if that worker is listed in
    /// `avoid`.
    pub is_pinned: bool,
}

impl Partition {
    /// Returns whether the partition has to move away from `owner`.
    pub(super) fn must_leave(&self, owner: usize) -> bool {
        !self.is_pinned && self.avoid.contains(&owner)
    }
}

/// The result of [`plan`](super::plan).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The next owner of each partition. Empty if there are no workers.
    pub owners: Vec<usize>,
    /// The partitions whose owner changes, in ascending order.
    pub moves: Vec<Move>,
    /// The partitions that are [too heavy](super::too_hot) for any worker's fair share.
    pub too_hot: Vec<usize>,
}

/// A change of owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition's index.
    pub partition: usize,
    /// The current owner.
    pub from: Option<usize>,
    /// The next owner.
    pub to: usize,
    /// Why the partition moves.
    pub reason: Reason,
}

/// Why a partition moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It had no owner.
    Unowned,
    /// Its owner is among the workers that it must [avoid](Partition::avoid).
    Avoided,
    /// A worker had more than its fair share.
    Overloaded,
    /// A worker had less than its fair share.
    Underloaded,
}
