//! The builders `Config` and `JobOptions`, whose setters must keep each other's values.

use std::time::Duration;

use n_and_i::{Config, ConfigError, JobOptions};
use n_and_i_test_support::manual::{INTERVAL, config};

fn customize<S>(config: Config<S>) -> Result<Config<S>, ConfigError> {
    let config = config.with_announced_stop(true).with_standby(7 * INTERVAL);
    config.with_prefix("prod:")?.with_gap(0.25)?.with_worker_name("web-3")
}

#[test]
fn a_setting_has_the_same_effect_before_and_after_with_partitions() -> Result<(), ConfigError> {
    let before = customize(config())?.with_partitions(12)?;
    let after = customize(config().with_partitions(12)?)?;
    assert_eq!(before.worker_settings(), after.worker_settings());
    assert_eq!(format!("{before:?}"), format!("{after:?}"));
    assert_eq!(before.group().worker_name(), after.group().worker_name());
    Ok(())
}

#[test]
fn job_options_can_be_set_in_any_order() -> Result<(), ConfigError> {
    let options = || JobOptions::new(8, INTERVAL / 2);
    let (period, load_timeout) = (Duration::from_secs(3), Duration::from_secs(90));
    let forwards = options()?
        .with_guaranteed_time(&config())?
        .with_period(period)?
        .with_load_timeout(load_timeout)?;
    let backwards = options()?
        .with_load_timeout(load_timeout)?
        .with_period(period)?
        .with_guaranteed_time(&config())?;
    assert_eq!(format!("{forwards:?}"), format!("{backwards:?}"));
    Ok(())
}
