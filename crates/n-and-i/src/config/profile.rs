//! The part of a configuration that a registry adapter need not know.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use super::Balancing;

/// The settings that describe one worker, and may differ within a group.
#[derive(Clone, Default, Debug)]
pub(crate) struct Profile {
    /// The address that owner lookups in other processes return for this worker.
    pub(crate) address: Option<Arc<str>>,
    /// `None` if load balancing is off.
    pub(crate) balancing: Option<Balancing>,
    /// The most partitions that the worker holds at once, or `None` for no limit.
    pub(crate) max_partitions: Option<NonZeroU32>,
    /// The argument of `with_announced_stop`, or `None` for the default of the protocol.
    pub(crate) announces_stop: Option<bool>,
    /// The argument of `with_max_backoff`, or `None` for the default.
    pub(super) max_backoff: Option<Duration>,
}

impl Profile {
    pub(crate) fn announces_stop_with_pairs(&self) -> bool {
        self.announces_stop.unwrap_or(true)
    }

    /// Returns whether the user explicitly turned load balancing on.
    ///
    /// Only then does the worker log a warning when it cannot balance. `Config::singleton` turns
    /// balancing on by default, and its user would not expect warnings about a feature that they
    /// never asked for.
    pub(crate) fn asks_for_balancing(&self) -> bool {
        self.balancing.is_some_and(|balancing| balancing.is_explicit)
    }
}
