//! The levels, fields and limits of the warnings about a registry, a configuration or a loop.

use std::time::Duration;

use n_and_i::{Config, Peers, Refused, RegistrationError, Terms, Warning};
use n_and_i_test_support::manual::{
    Driver, INTERVAL, change, config, partitioned, start, start_with,
};
use n_and_i_test_support::{Fault, Link, Sharing};

use super::{LEASED, logging};

/// Returns a worker that has read its lease, and that registers once per interval from now on.
fn settled(config: Config) -> (Link, Driver, Peers) {
    let interval = config.group().interval();
    let (_time, registry, mut driver, mut peers) = start_with(config);
    driver.run(3 * interval);
    assert!(change(&mut peers).lease().is_some());
    (registry, driver, peers)
}

#[test]
fn each_kind_of_warning_from_the_registry_is_logged_once() {
    let (log, _logging) = logging();
    let (registry, mut driver, _peers) = settled(config());
    let set_back = |millis| Warning::ClockSetBack { by: Duration::from_millis(millis) };
    for warning in [set_back(2_500), set_back(900), Warning::TwoPrimaries, Warning::TwoPrimaries] {
        registry.plan([Fault::Report(Some(warning), None)]);
        driver.run(INTERVAL);
    }
    let expected = [
        "WARN fencing tokens are behind by=2.5s group=virtual",
        "WARN server does not prevent two primaries group=virtual",
    ];
    assert_eq!(log.take_warnings(), expected);
}

#[test]
fn the_same_refusal_is_logged_again_only_after_a_silence_of_ten_minutes_and_four_intervals() {
    for (seconds, silent_intervals) in [(10, 60), (300, 4)] {
        let (log, _logging) = logging();
        let interval = Duration::from_secs(seconds);
        let (registry, mut driver, _peers) = settled(Config::new("feeds", interval).unwrap());
        log.take_lines();
        let mut report_after = |intervals: u32, workers| {
            driver.run((intervals - 1) * interval);
            let terms = Terms::new(Duration::from_secs(2), Some(7));
            registry.plan([Fault::Report(None, Some(Refused { workers, terms }))]);
            driver.run(interval);
            log.take_warnings()
        };
        let expected = [format!(
            "WARN workers refused configured=7 partitions at an interval of 2s group=feeds \
             shares_by=pairs at an interval of {seconds}s workers=3"
        )];
        assert_eq!(report_after(1, 3), expected);
        for _ in 0..2 {
            assert_eq!(report_after(silent_intervals - 1, 3), [""; 0]);
        }
        assert_eq!(report_after(silent_intervals, 3), expected);
        assert_eq!(report_after(1, 4).len(), 1, "a different report must be logged at once");
        assert_eq!(report_after(1, 3), [""; 0]);
    }
}

#[test]
fn a_repeated_error_is_logged_at_each_attempt_with_pairs_and_otherwise_at_powers_of_two() {
    /// Returns the attempts that are logged if the error changes at the sixth of nine.
    fn attempts<S: Sharing>(config: Config<S>) -> Vec<u32> {
        let (log, _logging) = logging();
        let (_time, registry, mut driver, _peers) = start_with(config);
        let fail = |cause: &str| Fault::Fail(RegistrationError::NotExecuted(cause.into()));
        registry.plan((1..=9).map(|attempt| fail(if attempt < 6 { "down" } else { "loading" })));
        driver.run(10 * INTERVAL);
        let failures =
            log.events().into_iter().filter(|event| event.message == "registration failed");
        failures.map(|event| event.fields["attempt"].parse().unwrap()).collect()
    }
    assert_eq!(attempts(config()), [1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(attempts(partitioned()), [1, 2, 4, 6, 8]);
}

#[test]
fn a_store_without_a_view_causes_warnings_only_if_the_user_asked_for_balancing() {
    let singleton = Config::singleton("virtual", INTERVAL).unwrap();
    for (config, has_asked) in [
        (partitioned(), false),
        (singleton.clone(), false),
        (singleton.with_load_balancing(), true),
        (partitioned().with_weight(2).unwrap(), true),
        (partitioned().with_weight(2).unwrap().without_load_balancing(), false),
    ] {
        let (log, _logging) = logging();
        let (_time, _registry, mut driver, _peers) = start_with(config);
        driver.run(5 * INTERVAL);
        let warnings = log.take_warnings();
        assert_eq!(!warnings.is_empty(), has_asked, "{warnings:?}");
        let is_about_the_view =
            |warning: &String| warning.contains("no view") || warning.contains("no_view");
        assert!(warnings.iter().all(is_about_the_view), "{warnings:?}");
    }
}

#[test]
fn a_change_is_late_only_if_it_is_read_over_a_quarter_of_an_interval_after_the_drain_deadline() {
    for (late_millis, expected) in [(2_500, None), (2_501, Some("2.501s"))] {
        let (log, _logging) = logging();
        let (time, registry, mut driver, mut peers) = start();
        driver.run(LEASED);
        let window = change(&mut peers).lease().unwrap().drain_window();
        registry.cut();
        driver.run(window.remaining() + Duration::from_millis(late_millis));
        assert!(time.reading() > window.deadline());
        change(&mut peers);
        let warning = log.find("change was read late");
        assert!(warning.iter().all(|event| event.level == tracing::Level::WARN));
        assert_eq!(warning.as_ref().map(|event| &*event.fields["late"]), expected);
    }
}

/// With pairs, a job may take two intervals.
#[test]
fn an_unread_lease_is_reported_after_a_minute_or_two_intervals_if_that_is_longer() {
    for (seconds, limit_seconds) in [(10, 60), (100, 200)] {
        let (log, _logging) = logging();
        let config = Config::new("feeds", Duration::from_secs(seconds)).unwrap();
        let (_time, _registry, mut driver, _peers) = start_with(config);
        // The lease comes after two and a half intervals.
        driver.run(Duration::from_secs(seconds * 5 / 2 + limit_seconds - 1));
        assert_eq!(log.count("lease is not read"), 0);
        driver.run(Duration::from_secs(1));
        let warning = log.find("lease is not read").expect("the warning must be due");
        assert_eq!((warning.level, &*warning.fields["owned"]), (tracing::Level::WARN, "0 of 1"));
    }
}
