//! `inspect` on imitations of servers that do not run Redis's code.

use std::time::Duration;

use n_and_i::scripts::Call;
use n_and_i::{Config, HandOff, Request, Stamp, WorkerId};
use n_and_i_test_support::{RedisServer, portability};
use redis::Value;

use super::scripted::{Store, Worker, run};
use super::service::Service;
use super::{assert_problems, report};

const SNAPSHOT: &str = include_str!("../../../src/inspect/inspector/redis.lua");

/// Returns the script's reply without the server's time.
fn snapshot(server: &RedisServer, script: &str) -> Vec<Value> {
    server.command::<Vec<Value>>(&["EVAL", script, "1", "{x}:guard"]).split_off(1)
}

#[test]
fn the_snapshot_is_the_same_on_other_luas() {
    let config = |hours| Config::new("x", Duration::from_hours(hours)).unwrap();
    for has_partitions in [false, true] {
        let store = Store::Redis(RedisServer::start());
        let Store::Redis(server) = &store else { unreachable!() };
        if has_partitions {
            Worker::sole_owner(&store, "", "x");
        } else {
            let config = config(24);
            run(server, &Call::register(&Request::new(config.group(), Stamp::from_u128(1), None)));
        }
        run(server, &Call::hand_off(config(2).group(), WorkerId::from_u128(2), HandOff::StandBy));
        // A standby waits only in a group that has run for some intervals, so write its entry.
        let now = server.now().as_micros();
        server.command::<()>(&["HSET", "{x}:waits", "0", &format!("3 {now} standby")]);

        let seen = snapshot(server, &portability::enforce(SNAPSHOT));
        assert_eq!(seen, snapshot(server, SNAPSHOT));
        let text = format!("{seen:?}");
        for expected in ["0007200000", "standby"] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }
}

#[test]
fn a_reply_with_another_calls_echo_is_not_trusted() {
    for has_table in [false, true] {
        let store = Store::Redis(RedisServer::start());
        let Store::Redis(server) = &store else { unreachable!() };
        // `inspect` reads a lease table before it sends its trial requests.
        if has_table {
            Worker::sole_owner(&store, "", "x");
        }
        let proxy = Service::start(server.port(), b"n-and-i:echo:", b"n-and-i:ohce:");
        let seen = report(&proxy.url(), &[]);
        assert_problems(&seen, &["the reply is another command's"]);
        assert_eq!(seen["workers"], serde_json::json!([]));
    }
}

#[test]
fn garnet_gets_a_note_on_its_transaction_mode() {
    let server = RedisServer::start();
    let garnet = Service::start(server.port(), b"redis_git_sha1:", b"garnet_version:");
    for (url, is_garnet) in [(server.url(), false), (garnet.url(), true)] {
        let seen = report(&url, &["--partitions", "12"]);
        assert_problems(&seen, &[]);
        let has_note = seen["notes"].to_string().contains("--lua-transaction-mode");
        assert_eq!(has_note, is_garnet, "{seen}");
    }
}

#[test]
fn pairs_on_garnet_in_cluster_mode_are_a_finding_that_names_another_server() {
    let server = RedisServer::start();
    // The script then takes a field of Redis for Garnet's.
    let garnet = Service::start(server.port(), b"'garnet_version:", b"'redis_git_sha1:");
    let seen = report(&garnet.url(), &[]);
    assert_problems(&seen, &["Garnet does not lock the counters"]);
    let remedy = seen["findings"][0]["remedy"].as_str().unwrap();
    assert!(remedy.contains("Redis or Valkey"), "{remedy}");
    assert!(!remedy.contains("INFO") && !remedy.contains("partitions"), "{remedy}");
}

#[test]
fn an_active_active_database_is_a_finding() {
    let server = RedisServer::start();
    let without_id = Service::start(server.port(), b"('INFO'", b"('AUTH'");
    // The proxy turns `INFO crdt` into a command of the same length, which returns this text.
    server.command::<()>(&["SET", "CRDTS", "# CRDT Context\r\ncrdt_replid:1\r\n"]);
    let service = Service::start(
        without_id.port(),
        b"*2\r\n$4\r\nINFO\r\n$4\r\ncrdt",
        b"*2\r\n$3\r\nGET\r\n$5\r\nCRDTS",
    );
    for options in [&[][..], &["--partitions", "12"]] {
        assert_problems(&report(&without_id.url(), options), &[]);
        assert_problems(&report(&service.url(), options), &["this database is active-active"]);
    }
}
