//! Converts a configuration to the settings of the sans-IO worker in `n-and-i-core`.

use n_and_i_core::partitions::worker::Settings;

use super::{Config, Partitions};

impl Config<Partitions> {
    /// Converts this configuration to the settings of a sans-IO
    /// [`Worker`](crate::partitions::Worker), which you drive yourself. Such a worker can be in the
    /// same group as workers created by [`discover`](crate::discover).
    pub fn worker_settings(&self) -> Settings {
        self.settings()
    }
}

impl<S> Config<S> {
    /// Converts the configuration to the settings of the sans-IO worker that runs the partitions
    /// protocol.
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
