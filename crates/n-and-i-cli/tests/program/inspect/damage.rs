//! Lease tables in Redis that an operator has edited.

use n_and_i::partitions::Says;
use n_and_i_test_support::RedisServer;
use serde_json::{Value, json};

use super::scripted::{Store, Worker};
use super::{assert_problems, report};

/// Returns two workers that own two partitions each.
fn two_owners(store: &Store) -> [Worker<'_>; 2] {
    let mut first = Worker::sole_owner(store, "", "x");
    let mut second = Worker::new(store, "second", 4);
    second.ask(Says::Stays, "");
    first.ask(Says::Stays, "2-3");
    second.ask(Says::Stays, "");
    [first, second]
}

fn server(store: &Store) -> &RedisServer {
    let Store::Redis(server) = store else { panic!("the store is no Redis") };
    server
}

fn delete_field(store: &Store, field: &str) {
    assert_eq!(server(store).command::<u64>(&["HDEL", "{x}:guard", field]), 1, "{field}");
}

fn assert_advises_deleting_the_key(seen: &Value) {
    let remedy = seen["findings"][0]["remedy"].as_str().unwrap();
    assert!(remedy.contains("DEL {x}:guard,") && remedy.contains("During a move"), "{remedy}");
}

#[test]
fn a_deleted_worker_record_is_a_finding_until_the_groups_redis_key_is_deleted() {
    let store = Store::Redis(RedisServer::start());
    let [mut first, mut second] = two_owners(&store);
    delete_field(&store, &format!("w{}", second.request.worker));
    let unreadable = report(&store.url(), &[]);
    assert_problems(&unreadable, &["the workers' script fails on the lease table"]);
    assert_advises_deleting_the_key(&unreadable);

    // The worker's next request creates a new record, without its partitions.
    second.ask(Says::Stays, "");
    let seen = report(&store.url(), &[]);
    assert_problems(&seen, &["the lease table has lost 2 partitions"]);
    assert_advises_deleting_the_key(&seen);
    assert_eq!(seen["work"], json!({ "status": "some", "text": "2 of 4 partitions served" }));
    assert_eq!(seen["ownerless"], json!([{ "partitions": [2, 3], "reason": "missing" }]));

    server(&store).command::<u64>(&["DEL", "{x}:guard"]);
    first.request.over = 0;
    first.ask(Says::Stays, "");
    first.request.over = first.latest;
    first.ask(Says::Stays, "");
    let healed = report(&store.url(), &[]);
    assert_problems(&healed, &[]);
    assert_eq!(healed["work"]["text"], "4 of 4 partitions served");
}

#[test]
fn a_deleted_field_of_the_lease_table_is_a_finding() {
    for field in ["s0", "free", "unknown"] {
        let store = Store::Redis(RedisServer::start());
        two_owners(&store);
        delete_field(&store, field);
        assert_problems(&report(&store.url(), &[]), &["the workers' script fails"]);
    }
}

#[test]
fn a_table_that_the_user_may_not_read_is_not_damaged() {
    let store = Store::Redis(RedisServer::start());
    two_owners(&store);
    server(&store).command::<String>(&["ACL", "SETUSER", "default", "-hmget"]);
    let seen = report(&store.url(), &["--partitions", "4"]);
    assert_problems(&seen, &["Redis refuses what workers need"]);
}
