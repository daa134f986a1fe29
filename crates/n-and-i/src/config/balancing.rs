//! The settings of placement: load balancing, weights and limits. Also converts a whole
//! configuration to the core's settings.

use std::num::NonZeroU32;
use std::sync::Arc;

use n_and_i_core::partitions::worker::Settings;

use super::{Config, ConfigError, Partitions};

/// The settings that describe one worker, and may differ within a group.
#[derive(Clone, Default, Debug)]
pub(crate) struct Profile {
    pub(crate) address: Option<Arc<str>>,
    pub(crate) balancing: Option<Balancing>,
    pub(crate) max_partitions: Option<NonZeroU32>,
    /// Whether a shutdown is announced, so that the others expect the partitions before the worker
    /// releases them. With `None`, it is announced if the worker has an address.
    pub(super) announces_stop: Option<bool>,
}

impl Profile {
    /// Returns whether the user turned load balancing on, as opposed to a singleton's default.
    pub(crate) fn asks_for_balancing(&self) -> bool {
        self.balancing.is_some_and(|balancing| balancing.is_explicit)
    }
}

/// How a worker takes part in placement by load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Balancing {
    pub(crate) weight: NonZeroU32,
    /// Whether the user asked for it, and so must be warned if it is unavailable.
    is_explicit: bool,
}

impl Balancing {
    pub(super) const DEFAULT: Self = Self { weight: NonZeroU32::MIN, is_explicit: false };
}

impl Config {
    /// The maximum [weight](Config::with_weight) of a worker.
    pub const MAX_WEIGHT: u32 = 1_000;
}

impl<S> Config<S> {
    /// Converts the configuration to the settings of the core's worker.
    pub(crate) fn settings(&self) -> Settings {
        let group = &self.group;
        let profile = &self.profile;
        let mut settings = Settings::new(group.terms().into())
            .with_standby(group.standby())
            .with_drain_timeout(group.time_to_finish());
        if let Some(balancing) = profile.balancing {
            settings = settings.with_weight(balancing.weight);
        }
        if let Some(max) = profile.max_partitions {
            settings = settings.with_max_partitions(max);
        }
        if let Some(announces) = profile.announces_stop {
            settings = settings.with_announced_stop(announces);
        }
        // This cannot fail: `Config::with_address` has checked the address by the same rule.
        if let Some(address) = profile.address.as_deref()
            && let Ok(with_address) = settings.clone().with_address(address)
        {
            settings = with_address;
        }
        settings
    }
}

impl Config<Partitions> {
    /// Returns these settings for a sans-IO [`Worker`](crate::partitions::Worker), which you drive
    /// yourself. It can share a group with workers from [`discover`](crate::discover).
    pub fn worker_settings(&self) -> Settings {
        self.settings()
    }

    /// Balances partitions by their [load](crate::Partition::record_load) instead of their number,
    /// and moves them off workers on which their work keeps failing.
    ///
    /// It takes effect once all members have it, so a rolling update turns it on or off. Until
    /// then, and on a registry that cannot store plans, the group shares by count and logs why.
    ///
    /// ```
    /// let config = n_and_i::Config::partitioned("feeds", 251)?.with_load_balancing();
    /// # Ok::<(), n_and_i::ConfigError>(())
    /// ```
    #[must_use]
    #[doc(alias = "placement")]
    pub fn with_load_balancing(mut self) -> Self {
        self.profile.balancing.get_or_insert(Balancing::DEFAULT).is_explicit = true;
        self
    }

    /// Shares by count, and leaves failing work where it is. That is the default, except for a
    /// [singleton](Config::singleton). It also undoes [`with_weight`](Config::with_weight).
    #[must_use]
    pub fn without_load_balancing(mut self) -> Self {
        self.profile.balancing = None;
        self
    }

    /// Sets this worker's relative capacity, and turns [load
    /// balancing](Config::with_load_balancing) on. A worker of weight 2 gets twice the load of one
    /// with the default weight, 1.
    ///
    /// # Errors
    /// If the weight is zero or above [`Config::MAX_WEIGHT`]. To give a worker nothing,
    /// [drain](crate::Handle::drain) it.
    #[doc(alias = "capacity")]
    pub fn with_weight(mut self, weight: u32) -> Result<Self, ConfigError> {
        let weight = match NonZeroU32::new(weight) {
            Some(valid) if weight <= Config::MAX_WEIGHT => valid,
            _ => return Err(ConfigError::Weight { weight }),
        };
        self.profile.balancing = Some(Balancing { weight, is_explicit: true });
        Ok(self)
    }

    /// Limits how many partitions this worker holds at once, including those that still drain. Use
    /// it if a worker would crash under more, so that the loss of some workers does not take down
    /// the others.
    ///
    /// Partitions that nobody has room for stay unowned until a worker joins, and the workers log a
    /// warning. Shares by count stay even, so give all workers the same limit, or turn on [load
    /// balancing](Config::with_load_balancing).
    ///
    /// ```
    /// // Three workers can serve everything, so run four.
    /// let config = n_and_i::Config::partitioned("rooms", 24)?.with_max_partitions(9)?;
    /// # Ok::<(), n_and_i::ConfigError>(())
    /// ```
    ///
    /// # Errors
    /// If the limit is zero. To give a worker nothing, [drain](crate::Handle::drain) it.
    #[doc(alias("limit", "capacity"))]
    pub fn with_max_partitions(mut self, max: u32) -> Result<Self, ConfigError> {
        let valid = NonZeroU32::new(max).ok_or(ConfigError::MaxPartitions { max })?;
        self.profile.max_partitions = Some(valid);
        Ok(self)
    }
}
