//! A worker's settings.

use alloc::string::String;
use core::fmt;
use core::num::NonZeroU32;
use core::time::Duration;

use crate::partitions::Terms;
use crate::placement::Note;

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
    /// The argument of `with_announced_stop`. Without one, a worker announces its stop if it has an
    /// address.
    announces_stop: Option<bool>,
}

impl Settings {
    /// Returns the settings of a worker that shares by count: each member gets equally many
    /// partitions, whatever their load.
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

    /// Sets how long a new worker waits for a member to leave, before it joins as an additional
    /// one. If it replaces a member, as in a rolling update, no other partition moves. The default
    /// is 1.5 intervals.
    #[must_use]
    pub fn with_standby(self, standby: Duration) -> Self {
        Self { standby, ..self }
    }

    /// Sets how long holds, which stand for running jobs, may delay the release of a revoked
    /// partition. The default is 20 s. Make it longer than your longest job.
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

    /// Limits how many partitions the worker owns at once. Those that nobody has room for stay
    /// unowned, which it [reports](super::Diagnostic::NoRoom).
    #[must_use]
    pub fn with_max_partitions(self, max: NonZeroU32) -> Self {
        Self { max_partitions: Some(max), ..self }
    }

    /// Sets whether a graceful shutdown is
    /// [announced](crate::partitions::Machine::handle_announced_leave): the worker keeps working
    /// for a moment, until the others are ready to take its partitions. That shortens the time in
    /// which requests find no owner, so the default is `true` for a worker with an address, and
    /// `false` otherwise.
    #[must_use]
    pub fn with_announced_stop(self, announces: bool) -> Self {
        Self { announces_stop: Some(announces), ..self }
    }

    pub(super) fn announces_stop(&self) -> bool {
        self.announces_stop.unwrap_or(self.address.is_some())
    }

    /// Sets the address that [lookups](super::Worker::owner_of) of other workers return for this
    /// one. A worker with an address asks the store more often while partitions move to it, because
    /// requests wait for those partitions.
    ///
    /// # Errors
    /// Unless the address has 1 to 255 bytes and no control characters.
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
