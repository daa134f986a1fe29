//! Workers of another implementation that count under the name of a partitioned group.

use std::time::Duration;

use n_and_i::Config;
use n_and_i::partitions::Says;
use n_and_i_test_support::RedisServer;

use super::scripted::{Store, Worker};
use super::{has_problems, report};

const HOUR: u64 = 3_600;
const PREFIX: &str = "[é]*:";

/// Runs `test` beside a partitioned group with an interval of an hour.
fn beside_a_group(test: impl FnOnce(&RedisServer)) {
    let store = Store::Redis(RedisServer::start());
    let config = Config::new("x", Duration::from_secs(HOUR)).unwrap().with_prefix(PREFIX).unwrap();
    Worker::in_group(config, &store, "first", 4).ask(Says::Stays, "");
    if let Store::Redis(server) = &store {
        test(server);
    }
}

/// Counts a worker as another implementation does, `age` intervals ago.
fn count(server: &RedisServer, interval_seconds: u64, age: u64) {
    let (seconds, _): (u64, u64) = server.command(&["TIME"]);
    let key = format!("{PREFIX}{{x}}:{}", seconds / interval_seconds - age);
    server.command::<u64>(&["INCR", &key]);
}

fn assert_problems(url: &str, expected: &[&str]) {
    has_problems(&report(url, &["--prefix", PREFIX]), expected);
}

#[test]
fn a_counter_is_a_finding_at_any_interval() {
    for interval_seconds in [HOUR, 60] {
        beside_a_group(|server| {
            assert_problems(&server.url(), &[]);
            let intervals_ago = 0;
            count(server, interval_seconds, intervals_ago);
            assert_problems(&server.url(), &["both own every task"]);
        });
    }
}

#[test]
fn a_counter_at_the_interval_of_the_group_is_found_without_a_scan() {
    beside_a_group(|server| {
        server.command::<()>(&["ACL", "SETUSER", "default", "-scan"]);
        let intervals_ago = 0;
        count(server, HOUR, intervals_ago);
        assert_problems(&server.url(), &["both own every task"]);
    });
}

#[test]
fn the_counters_of_a_former_group_are_no_finding() {
    for interval_seconds in [HOUR, 60] {
        beside_a_group(|server| {
            let intervals_ago = 2;
            count(server, interval_seconds, intervals_ago);
            assert_problems(&server.url(), &[]);
        });
    }
}
