//! A `RedisWorker` warns of the same problems as the driver, at most once a minute.

use std::time::Duration;

use n_and_i::Config;
use n_and_i_test_support::Log;
use n_and_i_test_support::manual::start_with;

use super::{INTERVAL, Scene, config};

const MINUTE: Duration = Duration::from_secs(60);

#[track_caller]
fn assert_warning(line: &str, message: &str, value: &str) {
    let details = line.strip_prefix(message);
    assert!(details.is_some_and(|details| details.contains(value)), "{line}");
}

#[test]
fn a_slip_in_the_settings_causes_the_same_warning_as_with_the_driver() {
    let with_interval = |interval| Config::new("feeds", interval).unwrap();
    for (config, expected) in [
        (with_interval(MINUTE), None),
        (with_interval(MINUTE + Duration::from_millis(1)), Some("interval is very long")),
    ] {
        let mut scene = Scene::new(&config);
        scene.command();
        let problems: Vec<_> = scene.log.iter().filter_map(|line| line.split(':').next()).collect();
        assert_eq!(problems, expected.as_slice(), "{config:?}");

        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());
        let (_time, _registry, mut driver, _peers) = start_with(config);
        driver.poll();
        let warnings = log.events().into_iter().filter(|event| event.level <= tracing::Level::WARN);
        assert_eq!(warnings.map(|event| event.message).collect::<Vec<_>>(), problems);
    }
}

#[test]
fn each_warning_of_redis_is_reported_with_its_values_once_a_minute() {
    for (note, message, value) in [
        ("ahead 2500000", "fencing tokens are behind", "2.5s"),
        ("unprotected", "server does not prevent two primaries", ""),
        ("refused 3 2000", "workers refused", "3 configured for pairs at an interval of 2s"),
    ] {
        let mut scene = Scene::settled(&config());
        scene.note = note;
        for _ in 0..3 {
            let log = scene.run(INTERVAL);
            let [line] = &log[..] else { panic!("{note}: {log:?}") };
            assert_warning(line, message, value);
            assert_eq!(scene.run(MINUTE.saturating_sub(INTERVAL)), [""; 0]);
        }
    }
}

#[test]
fn a_wrong_password_is_retried_for_ever_and_reported_once_a_minute() {
    let mut scene = Scene::new(&config());
    // Each backoff can delay a report a little, so stop halfway between two reports.
    let end = scene.now.saturating_add(MINUTE * 7 / 2);
    while let Some(command) = scene.command_before(end) {
        scene.worker.handle_reply(scene.now, command, Err("WRONGPASS"));
    }
    assert_eq!(std::mem::take(&mut scene.log), ["registration failed: WRONGPASS"; 4]);
    assert_eq!(scene.run(MINUTE), ["0 of 2"]);
}

#[test]
fn two_warnings_of_redis_do_not_hide_each_other() {
    let mut scene = Scene::settled(&config());
    scene.note = "unprotected refused 1 2000";
    assert_eq!(scene.run(MINUTE).len(), 2);
}

#[test]
fn an_expired_lease_is_reported() {
    let mut scene = Scene::settled(&config());
    scene.now = scene.now.saturating_add(2 * INTERVAL);
    let log = scene.run(INTERVAL);
    assert_eq!(log.iter().filter(|line| line.starts_with("lease expired")).count(), 1, "{log:?}");
}

#[test]
fn a_clock_step_is_reported_with_its_size() {
    let mut scene = Scene::settled(&config());
    scene.server_origin -= 1_000_000;
    assert_warning(&scene.run(INTERVAL)[0], "server clock stepped", "-1000000 microseconds");
}

#[test]
fn a_refusal_is_reported_with_both_intervals_even_right_after_an_error() {
    let mut scene = Scene::new(&config());
    scene.fail_next_command("LOADING");
    scene.fail_next_command("LOADING");
    let command = scene.command();
    let refusal = format!("{} terms 2000", command.words().pop().unwrap());
    scene.worker.handle_reply(scene.now, command, Ok::<_, &str>(refusal));
    scene.command();
    let [error, refusal] = &scene.log[..] else { panic!("{:?}", scene.log) };
    assert_warning(error, "registration failed", "LOADING");
    for interval in ["interval of 2s", "interval of 5s"] {
        assert_warning(refusal, "registration failed", interval);
    }
}

#[test]
fn a_line_break_in_an_error_does_not_split_the_warning() {
    let mut scene = Scene::new(&config());
    scene.fail_next_command("one\ntwo");
    scene.fail_next_command("one\ntwo");
    assert_eq!(scene.run(INTERVAL), [r"registration failed: one\ntwo"]);
}
