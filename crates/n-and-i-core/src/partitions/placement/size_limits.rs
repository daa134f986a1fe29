//! The largest group for which plans are made.

/// The maximum number of members for which load balancing makes plans.
///
/// The limit exists because a plan's size, and the time to compute it, grow with the group. In a
/// larger group, each member gets the same number of partitions, regardless of their load.
pub const MAX_WORKERS: u32 = 1_000;
/// The maximum number of partitions for which load balancing makes plans.
///
/// In a group with more partitions, each member gets the same number of them, just as in a group
/// that exceeds [`MAX_WORKERS`].
pub const MAX_PARTITIONS: u32 = 8_192;

/// Returns whether a group is too large for plans, and so shares by count.
pub(super) const fn is_too_large(members: u32, partitions: u32) -> bool {
    members > MAX_WORKERS || partitions > MAX_PARTITIONS
}
