//! A move, seen at the group's old location.

use std::time::Duration;

use n_and_i::partitions::Says;
use n_and_i_test_support::{RedisServer, eventually};
use serde_json::json;

use super::scripted::{Store, Worker};
use super::{assert_problems, look, report};
use crate::child::Program;

#[test]
fn a_registry_migration_is_reported_as_waiting_until_the_old_group_expires() {
    for store in Store::both() {
        let url = store.url();
        let reaches = |phase| {
            eventually(phase, || {
                let seen = report(&url, &["--partitions=4"]);
                let has_phase = seen["move"] == json!({ "phase": phase, "workers": 1 });
                (has_phase && seen["findings"] == json!([])).then_some(())
            });
        };
        Worker::sole_owner(&store, "", "x");
        let server = RedisServer::start();
        let command = format!(
            "exec --name=x --interval=1s --partitions=4 --redis={} --moved-from={url} -- sleep 600",
            server.url()
        );
        let _new = Program::start(&command.split(' ').collect::<Vec<_>>());
        reaches("waiting");
        // This stands for the expiry of the old group.
        store.lose_data();
        reaches("guarding");
    }
}

/// Leaves what a new worker keeps at the old location once it has taken over.
fn guard(store: &Store) {
    let interval = Duration::from_hours(1) + Duration::from_millis(1);
    let mut guard = Worker::at_interval(interval, store, "guard", 1);
    guard.request.over = 1;
    guard.ask(Says::Stays, "");
}

#[test]
fn after_a_migration_the_old_registry_shows_no_owner_and_reports_refused_workers() {
    let store = Store::Redis(RedisServer::start());
    let url = store.url();
    guard(&store);
    let seen = report(&url, &[]);
    assert_problems(&seen, &[]);
    assert_eq!((&seen["state"], &seen["sharing"]), (&json!("moved"), &json!(null)));
    assert!(look(&url, &[]).1.contains("\nmove       1 new worker is keeping old workers out"));
    let mut owner = Program::start(&["inspect", "--name=x", "--redis", &url, "--owner-of=1"]);
    assert!(!owner.end().success());

    Worker::new(&store, "straggler", 4);
    assert_problems(&report(&url, &[]), &["1 worker is refused: the group has moved"]);
}

const SECOND_STEP: &str = "once every old worker has exited, deploy without moved-from";

#[test]
fn the_second_step_of_a_move_is_advised_only_with_its_precondition() {
    let store = Store::Redis(RedisServer::start());
    guard(&store);
    let (_, text) = look(&store.url(), &[]);
    assert!(text.contains(SECOND_STEP), "{text}");
    assert_eq!(text.matches("deploy").count(), 1, "{text}");
}

#[test]
fn a_refused_old_worker_must_stop_before_the_second_step_of_a_move() {
    let [redis, postgres] = Store::both();
    let other_redis = Store::Redis(RedisServer::start());
    for (store, options) in [
        (redis, &["--redis"][..]),
        (other_redis, &["--partitions=4", "--redis"]),
        (postgres, &["--partitions=4", "--postgres"]),
    ] {
        guard(&store);
        let url = store.url();
        let exec = ["exec", "--name=x", "--interval=1s"];
        let _old = Program::start(&[&exec, options, &[&url, "--", "sleep", "600"]].concat());

        let seen = eventually("the old worker is refused", || {
            Some(report(&url, &[])).filter(|seen| seen["findings"] != json!([]))
        });
        assert_problems(&seen, &["1 worker is refused: the group has moved"]);
        let remedy = seen["findings"][0]["remedy"].as_str().unwrap();
        assert!(remedy.starts_with("stop them before you deploy without moved-from"), "{remedy}");
        assert_eq!(seen["move"], json!({ "phase": "guarding", "workers": 1 }));
        let (_, text) = look(&url, &[]);
        assert!(text.contains("stop the old workers") && !text.contains(SECOND_STEP), "{text}");
    }
}
