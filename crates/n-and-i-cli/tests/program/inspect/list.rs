//! `inspect --list`.

use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use n_and_i::partitions::{Answer, Request, Says};
use n_and_i::scripts::{Call, parse_lease};
use n_and_i::{Config, WorkerId};
use n_and_i_test_support::{PostgresServer, RedisCluster, RedisServer, eventually};
use serde_json::json;
use sqlx::{Connection, PgConnection};

use super::scripted::{self, Store, Worker};
use super::worker;
use crate::child::{Program, json};
use crate::database::Database;

/// Returns the exit code and all output.
fn list(url: &str, more: &[&str]) -> (i32, String) {
    let store = if url.starts_with("postgres:") { "--postgres" } else { "--redis" };
    let mut program = Program::start(&[&["inspect", "--list", store, url][..], more].concat());
    (program.end().code().unwrap(), [program.stdout(), program.stderr()].concat().join("\n"))
}

#[test]
fn groups_of_every_prefix_are_listed_until_their_workers_leave() {
    for store in Store::both() {
        let url = store.url();
        assert_eq!(list(&url, &["--json"]), (3, r#"{"groups":[]}"#.to_owned()));
        let [_, _, mut gone] = [("p\n*", "a"), ("", "b"), ("", "gone")]
            .map(|(prefix, name)| Worker::sole_owner(&store, prefix, name));
        gone.ask(Says::Leaves, "0-3");
        let rest = "4 partitions, interval 3600s: settled: 1 worker";
        assert_eq!(list(&url, &[]), (0, format!("b, {rest}\na, prefix p\\n*, {rest}")));
        let expected = json!({ "groups": [{
            "prefix": "p\n*", "group": "a", "state": "settled", "sharing": "4 partitions",
            "interval_ms": 3_600_000, "members": 1,
        }] });
        assert_eq!(json(&list(&url, &["--json", "--prefix", "p\n*"]).1), expected);
    }
}

#[test]
fn a_pairs_group_is_found_among_many_redis_keys_and_a_denied_scan_is_an_error() {
    let server = RedisServer::start();
    let fill = r"for n = 1, 5000 do redis.call('SET', n, '') end
        return redis.call('MSET', '{foreign}:guard', 'text', '{\255}:guard', '', '{}:guard', '')";
    server.command::<String>(&["EVAL", fill, "0"]);
    let _worker = worker(&server.url(), None);
    let expected = "x, pairs, interval 500ms: settled: 1 worker";
    eventually("it is listed", || (list(&server.url(), &[]).1 == expected).then_some(()));
    server.command::<String>(&["ACL", "SETUSER", "default", "-scan"]);
    let (code, text) = list(&server.url(), &[]);
    assert!(code == 1 && text.ends_with("+scan"), "{text}");
}

/// Lists the groups, and checks that all `groups` appear in order.
fn list_all(url: &str, groups: usize) {
    let (code, text) = list(url, &[]);
    let names: Vec<_> = text.lines().map(|line| line.split([',', ':']).next()).collect();
    assert!(code == 0 && names.len() == groups && names.is_sorted(), "{text}");
}

#[test]
fn more_groups_take_no_more_scans_even_if_their_tables_are_unreadable() {
    let store = Store::Redis(RedisServer::start());
    let Store::Redis(server) = &store else { unreachable!() };
    server.command::<()>(&["EVAL", "for n = 1, 40000 do redis.call('SET', n, '') end", "0"]);
    let assert_one_walk = |groups| {
        let before = server.calls("scan");
        list_all(&store.url(), groups);
        let scans = server.calls("scan") - before;
        // A call returns 1,000 keys.
        assert!(scans <= 41, "{scans} calls for {groups} groups");
    };
    for numbers in [0..2, 2..20] {
        for number in numbers.clone() {
            Worker::sole_owner(&store, "", &format!("g{number}"));
        }
        assert_one_walk(numbers.end);
    }
    server.command::<()>(&["ACL", "SETUSER", "default", "-hmget"]);
    assert_one_walk(20);
}

#[test]
fn another_implementations_counter_is_reported_even_if_the_group_is_unreadable() {
    let store = Store::Redis(RedisServer::start());
    let Store::Redis(server) = &store else { unreachable!() };
    for name in ["a", "b", "c"] {
        Worker::sole_owner(&store, "", name);
    }
    let hour = server.now().as_secs() / 3_600;
    server.command::<u64>(&["INCR", &format!("{{b}}:{hour}")]);
    server.command::<()>(&["ACL", "SETUSER", "default", "-hmget"]);
    let (_, text) = list(&store.url(), &[]);
    let is_shared: Vec<_> = text.lines().map(|line| line.contains("both own every task")).collect();
    assert_eq!(is_shared, [false, true, false], "{text}");
}

/// Starts a group of one worker on a cluster's node.
fn start_group(node: &RedisServer, name: &str) {
    let config = Config::new(name, Duration::from_hours(1)).unwrap().with_partitions(4).unwrap();
    let send = |request: &Request| {
        parse_lease(&scripted::run(node, &Call::lease(config.group(), request))).unwrap()
    };
    let mut request = Request::new(WorkerId::from_u128(1), Says::Stays);
    let Answer::NewEra { era, .. } = send(&request) else { panic!("{name} exists already") };
    request.era = Some(era);
    request.number += 1;
    send(&request);
}

#[test]
fn more_groups_take_no_more_scans_or_connections_in_a_cluster() {
    let cluster = RedisCluster::start();
    // Each attempt to connect starts at the URL's node, so count only there. The other nodes'
    // counts depend on timing, because an attempt also asks one of them if this node is slow. This
    // node gets no group, so that they never redirect to it.
    let seed = cluster.node(0);
    let connections = || -> u64 {
        let info: redis::InfoDict = seed.command(&["INFO", "stats"]);
        info.get("total_connections_received").unwrap()
    };
    let [few, many] = [0..3, 3..30].map(|numbers| {
        for number in numbers.clone() {
            // Neighbours in the list are on different primaries.
            let primary = 1 + number % 2;
            let name = cluster.name_served_by(primary, &format!("g{number:02}"));
            start_group(cluster.node(primary), &name);
        }
        let scans_before = cluster.calls("scan");
        let connections_before = connections();
        list_all(&seed.url(), numbers.end);
        let opened = connections() - connections_before;
        (cluster.calls("scan") - scans_before, opened)
    });
    assert_eq!(few, many, "scans and connections");
}

/// Returns how many rows and index entries the database's sessions have read, once they have ended.
fn rows_read(database: &Database) -> i64 {
    // A session reports its statistics at the latest when it ends.
    const OTHERS: &str = "SELECT count(*) FROM pg_stat_activity
        WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
    const READ: &str = "SELECT ((SELECT sum(seq_tup_read) FROM pg_stat_user_tables)
        + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes))::bigint";
    let mut connection = database.runtime.block_on(PgConnection::connect(&database.url())).unwrap();
    let mut fetch = |query: &'static str| -> i64 {
        database.runtime.block_on(sqlx::query_scalar(query).fetch_one(&mut connection)).unwrap()
    };
    eventually("the other sessions end", || (fetch(OTHERS) == 0).then_some(()));
    // Before version 15, PostgreSQL may answer from a file of statistics that is up to 500 ms old.
    sleep(Duration::from_millis(600));
    fetch(READ)
}

#[test]
#[ignore = "starts a PostgreSQL server of its own"]
fn listing_groups_in_postgres_reads_rows_in_proportion_to_their_number() {
    // The count includes the index entries of dead row versions. A transaction that is open in any
    // database of the server keeps those from being pruned, and adds about half to the count. So
    // this test shares its server neither with other tests nor with autovacuum.
    let server = Arc::new(PostgresServer::start_with(&[
        "autovacuum=off",
        // The planner would not use an index for tables as small as these.
        "enable_seqscan=off",
        // The setting above inflates some cost estimates, so each such query would be compiled.
        "jit=off",
    ]));
    let [few, many] = [5, 50].map(|groups| {
        let database = Database::on(&server);
        database.execute(n_and_i_postgres::PostgresRegistry::SCHEMA);
        let requests = format!(
            "SELECT n_and_i.renew_1(tag, 3600000, 4, gen_random_uuid(), 1,
                (SELECT era FROM n_and_i.groups_1 WHERE name = tag), 0, 1)
            FROM generate_series(1, {groups}) AS number, concat('{{', number, '}}') AS tag"
        );
        // The first request starts a group, and the second joins it.
        database.execute(&requests);
        database.execute(&requests);
        let before = rows_read(&database);
        list_all(&database.url(), groups);
        rows_read(&database) - before
    });
    assert!(few > 0 && many <= 11 * few, "{few} and {many} rows");
}

#[test]
fn a_read_only_user_can_list_groups_before_and_after_a_schema_upgrade() {
    let database = Database::new();
    let url = database.url();
    assert_eq!(list(&url, &[]), (3, "no groups".to_owned()));
    database.execute(include_str!("../../../../../tests/stored/schema/tables.sql"));
    database.execute(include_str!("../../../../../tests/stored/schema/functions.sql"));
    let request = "SELECT n_and_i.renew_1('{x}', 100000, 4, gen_random_uuid(), 1, (SELECT era FROM n_and_i.groups_1), 0, 1);";
    let user = database.name();
    database.execute(&format!("{request}{request} CREATE ROLE {user} LOGIN"));
    let owners_report = super::report(&url, &[]);
    super::assert_problems(&owners_report, &["the schema is outdated"]);
    assert_eq!(owners_report["workers"][0]["partitions"], json!([0, 1, 2, 3]));
    let url = database.url_of(user);
    let (code, text) = list(&url, &[]);
    assert!(code == 1 && text.ends_with("SELECT on its tables"), "{text}");

    database.execute(&format!(
        "GRANT USAGE ON SCHEMA n_and_i TO {user}; GRANT SELECT ON ALL TABLES IN SCHEMA n_and_i TO {user}"
    ));
    for upgrade in ["", n_and_i_postgres::PostgresRegistry::SCHEMA] {
        database.execute(upgrade);
        assert_eq!(list(&url, &[]).1, "x, 4 partitions, interval 100s: settled: 1 worker");
        assert_eq!(super::report(&url, &[])["workers"][0]["partitions"], json!([0, 1, 2, 3]));
    }
}
