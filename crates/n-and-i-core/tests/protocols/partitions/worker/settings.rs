//! The defaults of `Settings`, and its setters, which must keep each other's values.

use std::num::NonZeroU32;

use super::*;

fn defaults() -> Settings {
    Settings::new(terms(PARTITIONS.into()))
}

#[test]
fn the_default_settings_are_the_documented_ones() {
    assert_eq!(defaults(), defaults().with_standby(INTERVAL * 3 / 2));
    assert_eq!(defaults(), defaults().with_drain_timeout(Duration::from_secs(20)));
    assert_eq!(defaults().with_load_balancing(), defaults().with_weight(NonZeroU32::MIN));
}

#[test]
fn settings_can_be_set_in_any_order() {
    let setters: [fn(Settings) -> Settings; 7] = [
        |settings| settings.with_standby(INTERVAL * 7),
        |settings| settings.with_drain_timeout(INTERVAL * 9),
        Settings::with_load_balancing,
        |settings| settings.with_weight(NonZeroU32::new(3).unwrap()),
        |settings| settings.with_max_partitions(NonZeroU32::new(2).unwrap()),
        |settings| settings.with_announced_stop(false),
        |settings| settings.with_address("a:1").unwrap(),
    ];
    let forwards = setters.iter().fold(defaults(), |settings, set| set(settings));
    let backwards = setters.iter().rev().fold(defaults(), |settings, set| set(settings));
    assert_eq!(forwards, backwards);
}

#[test]
fn by_default_only_a_worker_with_an_address_announces_its_stop() {
    let with_address = settings().with_address("a:1").unwrap();
    for (settings, announces) in [(with_address, true), (settings().with_load_balancing(), false)] {
        let mut scene = Scene::with(1);
        scene.start(settings);
        scene.run(INTERVAL * 4);
        assert_eq!(scene.owned(1).len(), 2);
        scene.workers[1].handle_leave(scene.now);
        // A worker that announces its stop keeps working until the others are ready.
        assert_eq!(scene.owned(1).len(), if announces { 2 } else { 0 });
    }
}
