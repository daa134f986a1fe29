//! The auctions example on real processes. No assertion depends on how long a step takes.

use std::time::UNIX_EPOCH;

use n_and_i_test_support::{Process, eventually};
use serde_json::{Value, json};

use crate::database::Database;
use crate::http::{self, Reply};
use crate::service::{SHORT_INTERVAL, Service};

const SCHEMA: &str = include_str!("../../examples/auctions/schema.sql");
const FAR_FUTURE: &str = "9000000000";

fn start(replicas: usize) -> Service {
    let database = Database::shared();
    database.sql(SCHEMA);
    Service::start_on(database, "auctions", replicas, SHORT_INTERVAL)
}

/// Calls the oldest replica. Repeats the request after a server error, as clients of this service
/// must, because a lease can expire at any time.
fn call(service: &Service, method: &str, path: &str, body: &str) -> Reply {
    let path = format!("/auctions{path}");
    eventually(&format!("{method} {path} is answered"), || {
        let reply = http::call(&service.replicas[0].address, method, &path, body).ok()?;
        (reply.status < 500).then_some(reply)
    })
}

fn show(service: &Service, path: &str) -> Value {
    serde_json::from_str(&call(service, "GET", path, "").body).unwrap()
}

/// Sets fields in the rows that match `condition`, behind their owners' backs.
fn edit(service: &Service, condition: &str, fields: &Value) {
    service.sql(&format!(
        "UPDATE auctions SET value = value::jsonb || '{fields}', version = version + 1
        WHERE {condition}"
    ));
}

fn await_rows(service: &Service, condition: &str, count: usize) {
    let query = format!("SELECT count(*) FROM auctions WHERE {condition}");
    eventually(&query, || (service.sql(&query) == count.to_string()).then_some(()));
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

#[test]
#[ignore = "real fault scenario"]
fn auctions_are_listed_and_close_after_their_owner_is_killed() {
    let mut service = start(2);
    // These fill more than a page, and both replicas own some.
    let names: Vec<String> = (100..210).map(|number| format!("lot{number}")).collect();
    for name in &names {
        assert_eq!(call(&service, "PUT", &format!("/{name}"), FAR_FUTURE).status, 200);
        assert_eq!(call(&service, "POST", &format!("/{name}"), "30 ann").status, 200);
    }
    assert_eq!(call(&service, "GET", "", "").body, names[..100].join("\n"));
    assert_eq!(call(&service, "GET", "?after=lot199", "").body, names[100..].join("\n"));
    assert_eq!(call(&service, "GET", "?after=lot209", "").body, "");

    // While the partitions are shared, these close only if SQL and Rust agree on their owners.
    edit(&service, "key >= 'lot200'", &json!({ "ends_at": now(), "currency": "EUR" }));
    await_rows(&service, "value ->> 'phase' = 'closed'", 10);

    // The due time is set after the kill, so that no stall can reverse their order. The survivor
    // still has the old time in memory. An unreadable row is due before all others.
    drop(service.replicas.pop());
    service.sql(r#"INSERT INTO auctions VALUES ('bad', 1, '{"phase": "open", "ends_at": 1}')"#);
    edit(&service, "key LIKE 'lot1%'", &json!({ "ends_at": now(), "currency": "EUR" }));
    let is_sold = r#"value::jsonb @> '{"phase": "closed", "bidder": "ann", "currency": "EUR"}'"#;
    await_rows(&service, is_sold, names.len());
}

#[test]
#[ignore = "long run in real time"]
fn an_auction_closes_on_time_and_can_be_deleted_recreated_and_purged() {
    let service = start(1);
    let status = |method, path, body: &str| call(&service, method, path, body).status;
    let ends_at = now() + 3;
    assert_eq!(status("PUT", "/lamp", &ends_at.to_string()), 200);
    await_rows(&service, "value ->> 'phase' = 'closed'", 1);
    assert!(now() >= ends_at, "it closed early");

    for (method, path, body, expected) in [
        ("POST", "/lamp", "30 ann", 409),
        ("PUT", "/lamp", FAR_FUTURE, 409),
        ("DELETE", "/lamp", "", 200),
        ("GET", "/lamp", "", 404),
        ("POST", "/lamp", "30 ann", 404),
        ("PUT", "/lamp", FAR_FUTURE, 200),
        ("POST", "/lamp", "30 ann", 200),
        ("POST", "/lamp", "30 ann", 200),
        ("POST", "/l%61mp", "30 ann", 200),
        ("POST", "/lamp", "30 bob", 409),
        ("POST", "/lamp", "40 nul\0", 400),
        ("PUT", "/nul%00", FAR_FUTURE, 400),
        // A late bid is refused, whether or not a sweep has closed the auction.
        ("PUT", "/vase", "1", 200),
        ("POST", "/vase", "30 ann", 409),
        ("DELETE", "/vase", "", 200),
        ("DELETE", "/rug", "", 200),
    ] {
        assert_eq!(status(method, path, body), expected, "{method} {path} {body:?}");
    }
    assert_eq!(show(&service, "/lamp")["bidder"], "ann");
    assert_eq!(call(&service, "GET", "", "").body, "lamp");

    // Only the row that has been empty for a day is purged. Its owner still has it in memory.
    edit(&service, "key = 'rug'", &json!({ "deleted_at": now() - 20 * 3600 }));
    edit(&service, "key = 'vase'", &json!({ "deleted_at": now() - 25 * 3600 }));
    await_rows(&service, "key = 'vase'", 0);
    assert_eq!(service.sql("SELECT key FROM auctions ORDER BY key"), "lamp\nrug");
    assert_eq!(status("PUT", "/vase", FAR_FUTURE), 200);
    assert_eq!(call(&service, "GET", "", "").body, "lamp\nvase");

    // An owner whose clock was ahead has closed this auction.
    service.sql(&format!(
        "INSERT INTO auctions VALUES
            ('clock', 1, json_build_object('phase', 'closed', 'ends_at', {FAR_FUTURE}, 'price', 0))"
    ));
    assert_eq!(status("POST", "/clock", "30 ann"), 409);
}

/// A save waits a second for a locked row, so hundreds of them would hold up each sweep.
#[test]
#[ignore = "real fault scenario"]
fn a_sweep_does_not_wait_for_a_locked_auction() {
    let add_overdue = |database: &Database, name: &str| {
        let value = json!({ "phase": "open", "ends_at": 1, "price": 0 });
        database.sql(&format!("INSERT INTO auctions VALUES ('{name}', 1, '{value}')"));
    };
    let database = Database::shared();
    database.sql(SCHEMA);
    add_overdue(&database, "locked");
    let lock = database.lock_rows("SELECT FROM auctions");
    let service = Service::start_on(database, "auctions", 1, SHORT_INTERVAL);
    // A later sweep closes the second one, so a whole sweep has met the locked row by then.
    for name in ["first", "second"] {
        add_overdue(&service.database, name);
        await_rows(&service, "due IS NOT NULL", 1);
    }
    assert!(!service.replicas[0].process.says("another session locks its row"));

    drop(lock);
    await_rows(&service, "due IS NOT NULL", 0);
}

#[test]
fn the_databases_error_reaches_the_log_but_not_the_client() {
    let service = start(1);
    let replica = &service.replicas[0];
    service.sql("ALTER TABLE auctions RENAME TO elsewhere");
    for (path, answer, event) in [
        ("/auctions", "cannot list the auctions", "list failed"),
        ("/auctions/lamp", "the key could not be loaded", "key not loaded"),
    ] {
        eventually(answer, || {
            let reply = http::call(&replica.address, "GET", path, "").unwrap();
            assert!(reply.status >= 500 && !reply.body.contains("does not exist"), "{reply:?}");
            (reply.body == answer && replica.has_logged(event, "does not exist")).then_some(())
        });
    }
    let health = http::call(&replica.address, "GET", "/health", "").unwrap().body;
    let (_state, partitions) = health.split_once(", partitions: ").unwrap();
    assert!(partitions.parse::<u8>().is_ok(), "nothing may follow the count: {health}");
}

#[test]
fn a_replica_that_starts_before_the_migration_does_not_obstruct_it() {
    let service = Service::without_replicas(Database::shared(), "auctions", SHORT_INTERVAL);
    let mut replica = Process::start(service.command().env("ADDRESS", "127.0.0.1:0"));
    assert!(!replica.end().success());
    assert!(replica.says("public.auctions"));
    service.sql(SCHEMA);
}

#[test]
#[ignore = "real fault scenario"]
fn auctions_close_again_after_a_switchover() {
    let service = start(1);
    let replica = &service.replicas[0].process;
    // The pool uses its few connections in turn, so after four sweeps all are read-only.
    let is_refusal = |line: &String| line.contains("sweep failed") && line.contains("read-only");
    service.database.switch_over(|| replica.lines().into_iter().filter(is_refusal).count() >= 4);

    assert_eq!(call(&service, "PUT", "/lamp", "1").status, 200);
    await_rows(&service, "value ->> 'phase' = 'closed'", 1);
}
