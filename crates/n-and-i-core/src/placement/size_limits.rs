//! The largest group for which plans are made.

/// The most members for which plans are made, because the time to compute a plan and its size grow
/// with the group. In a larger group, each member gets equally many partitions, whatever their
/// load.
pub const MAX_WORKERS: u32 = 1_000;
/// The most partitions for which plans are made. Beyond it, as beyond [`MAX_WORKERS`], each member
/// gets equally many partitions.
pub const MAX_PARTITIONS: u32 = 8_192;

/// Returns whether a group is too large for plans, and so shares by count.
pub(super) const fn is_too_large(members: u32, partitions: u32) -> bool {
    members > MAX_WORKERS || partitions > MAX_PARTITIONS
}
