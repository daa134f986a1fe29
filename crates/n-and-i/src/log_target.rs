//! The target of all events and metrics.

/// Replaces the default target, the module's path, so that users' filters do not depend on the
/// module layout.
pub(crate) const TARGET: &str = "n_and_i";
