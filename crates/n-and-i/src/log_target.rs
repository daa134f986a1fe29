//! The target of all events and metrics.

/// The target that we use instead of the default, which is the module's path. This keeps users' log
/// filters independent of the module layout.
pub(crate) const TARGET: &str = "n_and_i";
