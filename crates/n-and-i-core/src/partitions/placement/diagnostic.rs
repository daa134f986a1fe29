//! The events that placement reports to operators, and the reasons that they give.

use core::fmt;

use super::size_limits::{MAX_PARTITIONS, MAX_WORKERS};
use crate::partitions::PartitionSet;

/// An event for logs and metrics. The caller need not react to it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Diagnostic {
    /// The worker has started to follow the plan.
    FollowsPlan,
    /// The worker has load balancing turned on, but does not follow a plan. It shares by count
    /// instead, which gives each member the same number of partitions.
    SharesByCount(ByCount),
    /// The plan has moved partitions to this worker.
    Assigned {
        /// The partitions.
        partitions: PartitionSet,
        /// Why they moved.
        cause: Cause,
    },
    /// These partitions of this worker have become too heavy for any worker. Each one alone has
    /// more than 1.1 times the load that the worker with the highest weight should carry. A
    /// partition cannot be split, so no plan can balance that load.
    TooHot {
        /// The partitions.
        partitions: PartitionSet,
    },
    /// This worker has computed a plan that moves partitions, and the registry has stored it.
    Planned {
        /// How many partitions the plan moves; at least one.
        moves: usize,
    },
    /// This worker has replaced a damaged plan.
    ReplacedDamagedPlan,
    /// This worker seems to have slowed down: the loads of nearly all of its partitions have fallen
    /// together, while those of other workers have not.
    ///
    /// A slow worker looks idle, so load balancing would normally give it more partitions. To
    /// prevent that, it gets no more partitions than it would if they were divided by the workers'
    /// weights alone.
    SlowedDown,
    /// This worker's loads are in line with the group's again.
    NoLongerSlow,
}

/// Why a partition moved.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Cause {
    /// A worker joined or left.
    Membership,
    /// The load was uneven.
    Load,
    /// The partition's work kept failing.
    Failure,
}

impl Cause {
    /// Returns a label for metrics and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Membership => "membership",
            Self::Load => "load",
            Self::Failure => "failure",
        }
    }

    /// Reverses [`as_str`](Self::as_str). Stored plans use the same labels.
    pub(super) fn parse(label: &str) -> Option<Self> {
        [Self::Membership, Self::Load, Self::Failure]
            .into_iter()
            .find(|cause| cause.as_str() == label)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Membership => "a worker joined or left",
            Self::Load => "the load was uneven",
            Self::Failure => "its work kept failing",
        })
    }
}

/// Why workers that have load balancing turned on have fallen back to sharing by count, which gives
/// each member the same number of partitions.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum ByCount {
    /// A member does not have load balancing turned on. A plan works only if all members follow it.
    MixedGroup,
    /// The group exceeds [`MAX_WORKERS`] or [`MAX_PARTITIONS`].
    TooLarge,
    /// The registry does not store plans. A worker detects this because the registry provides no
    /// *view*, the snapshot of the group from which plans are computed.
    NoView,
    /// No plan was written in time, or a member did not start to follow its part of the plan in
    /// time.
    NoPlan,
}

impl ByCount {
    /// Returns a label for metrics and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::MixedGroup => "mixed_group",
            Self::TooLarge => "too_large",
            Self::NoView => "no_view",
            Self::NoPlan => "no_plan",
        }
    }
}

impl fmt::Display for ByCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MixedGroup => f.write_str("a member does not have load balancing turned on"),
            Self::TooLarge => write!(
                f,
                "the group has more than {MAX_WORKERS} workers or {MAX_PARTITIONS} partitions"
            ),
            Self::NoView => f.write_str("the registry does not store plans"),
            Self::NoPlan => f.write_str("no current plan has reached every member"),
        }
    }
}
