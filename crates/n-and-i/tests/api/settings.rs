//! The builders, whose setters must keep each other's values.

use std::time::Duration;

use n_and_i::{Config, ConfigError, JobOptions, KeyedState, MemoryStorage, TaskSource};
use n_and_i_test_support::manual::{INTERVAL, config, partitioned, start};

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

#[test]
fn balancing_settings_can_be_set_in_any_order() -> Result<(), ConfigError> {
    let forwards = partitioned().with_load_balancing().with_weight(3)?.with_max_partitions(5)?;
    let backwards = partitioned().with_max_partitions(5)?.with_weight(3)?.with_load_balancing();
    assert_eq!(forwards.worker_settings(), backwards.worker_settings());
    Ok(())
}

#[test]
fn the_settings_of_a_task_source_can_be_set_in_any_order() -> Result<(), ConfigError> {
    let source = || TaskSource::<i32>::new(async |_| std::io::Result::Ok([]));
    let (period, timeout) = (Duration::from_secs(3), Duration::from_secs(90));
    let forwards = source().with_period(period)?.with_timeout(timeout)?.with_max_start_rate(7)?;
    let backwards = source().with_max_start_rate(7)?.with_timeout(timeout)?.with_period(period)?;
    assert_ne!(format!("{forwards:?}"), format!("{:?}", source()));
    assert_eq!(format!("{forwards:?}"), format!("{backwards:?}"));
    Ok(())
}

#[test]
fn the_settings_of_a_keyed_state_can_be_set_in_any_order() {
    let (.., peers) = start();
    let state = || KeyedState::new(peers.handle(), MemoryStorage::<i32, ()>::new());
    let (idle_timeout, storage_timeout) = (Duration::from_secs(90), Duration::from_secs(3));
    let forwards = state()
        .with_idle_timeout(idle_timeout)
        .with_capacity(7)
        .with_storage_timeout(storage_timeout)
        .without_automatic_load();
    let backwards = state()
        .without_automatic_load()
        .with_storage_timeout(storage_timeout)
        .with_capacity(7)
        .with_idle_timeout(idle_timeout);
    assert_ne!(format!("{forwards:?}"), format!("{:?}", state()));
    assert_eq!(format!("{forwards:?}"), format!("{backwards:?}"));
}
