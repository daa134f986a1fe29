//! A worker's settings.

use alloc::string::String;
use core::fmt;
use core::num::NonZeroU32;
use core::time::Duration;

use crate::partitions::Terms;
use crate::partitions::placement::Note;

/// The settings of a [`Worker`](super::Worker). `n_and_i::Config::worker_settings` derives them
/// from a configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    pub(super) terms: Terms,
    pub(super) standby: Duration,
    pub(super) drain_timeout: Duration,
    pub(super) address: Option<String>,
    /// The worker's relative capacity, or `None` without load balancing.
    pub(super) weight: Option<NonZeroU32>,
    pub(super) max_partitions: Option<NonZeroU32>,
    /// The value passed to `with_announced_stop`. If `None`, the worker announces its stop if it
    /// has an address.
    announces_stop: Option<bool>,
}

impl Settings {
    /// Returns the default settings for a group with the given parameters. Load balancing is off,
    /// so each member gets an equal share of the partitions, regardless of their load.
    pub fn new(terms: Terms) -> Self {
        Self {
            terms,
            standby: 3 * super::interval(terms) / 2,
            drain_timeout: Duration::from_secs(20),
            address: None,
            weight: None,
            max_partitions: None,
            announces_stop: None,
        }
    }

    /// Sets how long a new worker waits to replace a leaving member, before it joins as an
    /// additional member. The default is 1.5 intervals.
    ///
    /// If the new worker replaces a member, as in a rolling update, only that member's partitions
    /// move.
    #[must_use]
    pub fn with_standby(self, standby: Duration) -> Self {
        Self { standby, ..self }
    }

    /// Sets how long running jobs may delay the release of a revoked partition by keeping their
    /// holds on it. The default is 20 s. Make it longer than your longest job.
    #[must_use]
    #[doc(alias = "with_time_to_finish")]
    pub fn with_drain_timeout(self, drain_timeout: Duration) -> Self {
        Self { drain_timeout, ..self }
    }

    /// Balances partitions by [load](super::Worker::record_load). It takes effect once all members
    /// of the group have this setting.
    #[must_use]
    pub fn with_load_balancing(self) -> Self {
        Self { weight: self.weight.or(Some(NonZeroU32::MIN)), ..self }
    }

    /// Sets the worker's relative capacity, and turns load balancing on. The default is 1.
    #[must_use]
    pub fn with_weight(self, weight: NonZeroU32) -> Self {
        Self { weight: Some(weight), ..self }
    }

    /// Limits how many partitions the worker owns at once. If no member has room for a partition,
    /// that partition stays unowned, and the worker [reports](super::Diagnostic::NoRoom) the
    /// shortage.
    #[must_use]
    pub fn with_max_partitions(self, max: NonZeroU32) -> Self {
        Self { max_partitions: Some(max), ..self }
    }

    /// Sets whether the worker [announces](crate::partitions::Machine::handle_announced_leave) a
    /// graceful shutdown. The default is `true` for a worker with an address, and `false`
    /// otherwise.
    ///
    /// A worker that announces its shutdown keeps working for a moment, until the other workers are
    /// ready to take its partitions. That shortens the time during which requests find no owner.
    #[must_use]
    pub fn with_announced_stop(self, announces: bool) -> Self {
        Self { announces_stop: Some(announces), ..self }
    }

    pub(super) fn announces_stop(&self) -> bool {
        self.announces_stop.unwrap_or(self.address.is_some())
    }

    /// Sets this worker's address, which other workers get from their
    /// [lookups](super::Worker::owner_of).
    ///
    /// A worker with an address polls the store more often while partitions are moving to it,
    /// because requests are waiting for those partitions.
    ///
    /// # Errors
    /// Fails if the address is empty, is longer than 255 bytes, or contains control characters.
    pub fn with_address(self, address: impl Into<String>) -> Result<Self, InvalidAddress> {
        let address = address.into();
        if Note::is_valid_address(&address) {
            Ok(Self { address: Some(address), ..self })
        } else {
            Err(InvalidAddress { address })
        }
    }

    /// Returns the [address](Self::with_address), if one is set.
    pub fn address(&self) -> Option<&str> {
        self.address.as_deref()
    }
}

/// The argument of [`Settings::with_address`] is invalid.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct InvalidAddress {
    /// The argument.
    pub address: String,
}

impl fmt::Display for InvalidAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.address;
        let limit = Note::MAX_ADDRESS;
        write!(f, "address is {address:?}, must have 1 to {limit} bytes and no control characters")
    }
}

impl core::error::Error for InvalidAddress {}
