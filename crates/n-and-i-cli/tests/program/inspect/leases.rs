//! Reports on lease tables in Redis and PostgreSQL. Scripted requests make the state deterministic.

use std::time::Duration;

use n_and_i::partitions::{Request, Says};
use n_and_i::scripts::Call;
use n_and_i::{Config, WorkerId};
use n_and_i_test_support::RedisServer;
use serde_json::{Value, json};

use super::scripted::{Store, Worker, run};
use super::{assert_problems, look, report};

/// The guard key of a group with the legacy protocol for partitions. Each line has a field, a tab and the value.
const LEGACY_HASH: &str = include_str!("../../../../../tests/previous/keys/legacy-hash.txt");

/// The state, the partitions of each worker, those that stand by, and the partitions without an
/// owner.
fn seen(store: &Store) -> Value {
    let report = report(&store.url(), &[]);
    let workers = report["workers"].as_array().unwrap().iter();
    let workers: Vec<_> =
        workers.map(|worker| json!([worker["name"], worker["partitions"]])).collect();
    json!([report["state"], workers, report["standing_by"], report["ownerless"]])
}

/// Whether a worker's row has this state, count and name.
fn has_row(text: &str, expected: [&str; 3]) -> bool {
    text.lines().any(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [state, count, _age, name] => [state, count, name] == expected,
        _ => false,
    })
}

#[test]
fn reported_assignments_match_the_lease_table() {
    for store in Store::both() {
        let without =
            |partitions: &[i32], reason| json!([{ "partitions": partitions, "reason": reason }]);
        let mut first = Worker::new(&store, "first", 4);
        first.ask(Says::Stays, "");
        let nobodys = without(&[0, 1, 2, 3], "perhaps-leased");
        assert_eq!(seen(&store), json!(["starting", [["first", []]], [], nobodys]));
        first.request.over = 1;
        first.ask(Says::Stays, "");
        assert_eq!(seen(&store), json!(["settled", [["first", [0, 1, 2, 3]]], [], []]));

        let mut second = Worker::new(&store, "second", 4);
        second.ask(Says::StandsBy, "");
        assert_eq!(seen(&store), json!(["settled", [["first", [0, 1, 2, 3]]], ["second"], []]));
        let (_, text) = look(&store.url(), &[]);
        assert!(has_row(&text, ["standby", "0", "second"]), "{text}");
        second.ask(Says::Stays, "");
        first.ask(Says::Stays, "");
        let (_, text) = look(&store.url(), &[]);
        assert!(text.contains("\nstate      changing: 2 workers\n"), "{text}");
        assert!(has_row(&text, ["releasing", "4", "first"]), "{text}");
        assert!(has_row(&text, ["waiting", "0", "second"]), "{text}");
        let (_, text) = look(&store.url(), &["--details"]);
        assert!(
            text.contains(" first\n           partitions 0-3\n           releases 2 "),
            "{text}"
        );
        first.ask(Says::Stays, "2-3");
        let free = without(&[2, 3], "free");
        assert_eq!(
            seen(&store),
            json!(["changing", [["first", [0, 1]], ["second", []]], [], free])
        );
        second.ask(Says::Stays, "");
        let both = json!([["first", [0, 1]], ["second", [2, 3]]]);
        assert_eq!(seen(&store), json!(["settled", both, [], []]));

        first.ask(Says::Leaves, "");
        let (_, text) = look(&store.url(), &[]);
        assert!(has_row(&text, ["leaving", "2", "first"]), "{text}");
        first.ask(Says::Leaves, "0-1");
        let kept = without(&[0, 1], "place-kept");
        assert_eq!(seen(&store), json!(["changing", [["second", [2, 3]]], [], kept]));

        store.lose_data();
        second.ask(Says::Stays, "");
        second.request.had = "2-3".parse().unwrap();
        second.ask(Says::Claims, "");
        let lost = without(&[0, 1], "perhaps-leased");
        assert_eq!(seen(&store), json!(["changing", [["second", [2, 3]]], [], lost]));
        // The first worker may still be working, and reclaim its partitions when it renews.
        assert_problems(&report(&store.url(), &[]), &[]);
        second.ask(Says::Leaves, "2-3");
    }
}

#[test]
fn partitions_of_evicted_workers_are_reported_without_an_owner() {
    for store in Store::both() {
        let mut first = Worker::sole_owner(&store, "", "x");
        let mut second = Worker::new(&store, "second", 4);
        second.ask(Says::Stays, "");
        first.ask(Says::Stays, "1,3");
        second.ask(Says::Stays, "");
        Worker::new(&store, "third", 4).ask(Says::Stays, "");
        first.ask(Says::Stays, "");
        second.ask(Says::Stays, "3");
        // The leases of the others are over. The first leaves, so it takes nothing.
        first.request.over = second.latest;
        first.ask(Says::Leaves, "");
        let kept = json!([{ "partitions": [1, 3], "reason": "place-kept" }]);
        assert_eq!(seen(&store), json!(["changing", [["first", [0, 2]]], [], kept]));
    }
}

/// Returns the exit code, and each answer's interpretation and owner.
fn owners(store: &Store, task: &str) -> (Option<i32>, Value) {
    let (code, line) = look(&store.url(), &["--json", "--owner-of", task]);
    let owner_of = &crate::child::json(&line)["owner_of"];
    assert_eq!(owner_of["task"], task);
    let answers = owner_of["answers"].as_array().unwrap().iter();
    (
        code,
        answers
            .map(|answer| json!([answer["by"], answer["partition"], answer["worker"]]))
            .collect(),
    )
}

#[test]
fn the_owner_of_a_task_is_found_by_its_name_and_its_number() {
    for store in Store::both() {
        let mut first = Worker::sole_owner(&store, "", "x");
        let mut second = Worker::new(&store, "second", 4);
        second.ask(Says::Stays, "");
        first.ask(Says::Stays, "2-3");

        // Here and below, as databases compute it: ('x' || left(md5('dev-00017'), 7))::bit(28)::int
        // % 4
        assert_eq!(owners(&store, "dev-00017"), (Some(0), json!([["name", 0, "first"]])));
        assert_eq!(owners(&store, "dev-00016"), (Some(1), json!([["name", 3, null]])));
        let (code, text) = look(&store.url(), &["--owner-of", "dev-00016"]);
        let expected = "no worker has the task with the name \"dev-00016\", in partition 3 of 4: free, given out when the \
                        next worker asks";
        assert_eq!((code, &*text), (Some(1), expected));

        second.ask(Says::Stays, "");
        let both = json!([["number", 2, "second"], ["name", 0, "first"]]);
        assert_eq!(owners(&store, "4710"), (Some(0), both));
        let (code, text) = look(&store.url(), &["--owner-of", "4710"]);
        let expected = "second has the task with the number 4710, in partition 2 of 4\n\
                        first has the task with the name \"4710\", in partition 0 of 4";
        assert_eq!((code, &*text), (Some(0), expected));
        let (code, answers) = owners(&store, "-5");
        assert_eq!((code, &answers[0]), (Some(0), &json!(["number", 1, "first"])));
        let id = "67e55044-10b1-426f-9247-bb680e5fe03d";
        let both = json!([["name", 0, "first"], ["uuid", 3, "second"]]);
        for spelling in [id.to_uppercase(), id.replace('-', "")] {
            assert_eq!(owners(&store, &spelling).1[1], both[1]);
        }
        assert_eq!(owners(&store, id), (Some(0), both));
        let expected =
            format!("\nsecond has the task with the UUID {id} (as 16 bytes), in partition 3 of 4");
        assert!(look(&store.url(), &["--owner-of", id]).1.ends_with(&expected));
        // Not numbers that a task could have.
        for name in ["+1", "1.0", " 1", "1e3", &"9".repeat(40)] {
            assert_eq!(owners(&store, name).1.as_array().unwrap().len(), 1, "{name}");
        }
    }
}

/// Returns three workers with uneven shares of six partitions. The first has two.
fn uneven_workers(store: &Store, interval: Duration) -> [Worker<'_>; 3] {
    ["0-1", "2", "3-5"].map(|plan| {
        let mut worker = Worker::at_interval(interval, store, &format!("owns-{plan}"), 6);
        worker.request.over = 1;
        worker.request.planned = Some(plan.parse().unwrap());
        worker
    })
}

fn renew(workers: &mut [Worker], rounds: u32) {
    for _ in 0..rounds {
        for worker in &mut *workers {
            worker.ask(Says::Stays, "");
        }
    }
}

fn assert_first_is_silent(store: &Store) {
    let (code, text) = look(&store.url(), &[]);
    assert!(text.starts_with("PARTLY WORKING: 4 of 6 partitions served; 1 finding\n"), "{text}");
    assert!(has_row(&text, ["SILENT", "2", "owns-0-1"]), "{text}");
    assert_eq!(code, Some(1));
}

#[test]
fn on_redis_a_crash_is_detected_from_the_other_workers_renewals() {
    let store = Store::Redis(RedisServer::start());
    // `inspect` takes a third of an interval to confirm. The others are silent after a whole one.
    let mut workers = uneven_workers(&store, Duration::from_secs(15));
    renew(&mut workers, 3);
    // These are the requests of one and a half intervals.
    renew(&mut workers[1..], 6);
    assert_first_is_silent(&store);
}

#[test]
fn inspect_uses_the_request_times_in_postgres_to_detect_a_crash() {
    let store = Store::postgres();
    let Store::Postgres(database, _) = &store else { unreachable!() };
    renew(&mut uneven_workers(&store, Duration::from_hours(1)), 3);
    database.execute(
        "UPDATE n_and_i.workers_1 SET asked = asked - 1.5 * 3600e6 WHERE worker_name = 'owns-0-1'",
    );
    assert_first_is_silent(&store);
}

#[test]
fn workers_refused_for_their_config_or_version_are_reported_with_the_reason() {
    for store in Store::both() {
        let mut worker = Worker::new(&store, "first", 4);
        worker.ask(Says::Stays, "");
        for name in ["a", "b"] {
            Worker::new(&store, name, 5);
        }
        let mut refused =
            vec!["2 workers are refused: configured for 5 partitions at an interval of 3600s"];
        if let Store::Redis(server) = &store {
            // This worker is refused for the version of its protocol alone.
            let config = Config::new("x", Duration::from_hours(1)).unwrap();
            let config = config.with_partitions(4).unwrap();
            let request = Request::new(WorkerId::from_u128(15), Says::Stays);
            let mut call = Call::lease(config.group(), &request);
            let terms = call.arguments.iter_mut().find(|text| *text == "0003600000 00004 2");
            *terms.unwrap() = "0003600000 00004 3".into();
            let answer = run(server, &call);
            assert!(answer.starts_with("other "), "{answer}");
            // The latest refusal comes first.
            let problem = "1 worker is refused: the group is run by another version of n-and-i";
            refused.insert(0, problem);
        }
        assert_problems(&report(&store.url(), &[]), &refused);
    }
}

#[test]
fn inspect_does_not_advise_deleting_a_group_that_a_newer_version_runs() {
    let store = Store::Redis(RedisServer::start());
    let Store::Redis(server) = &store else { return };
    let mut worker = Worker::new(&store, "first", 4);
    worker.ask(Says::Stays, "");
    let table: String = server.command(&["HGET", "{x}:guard", "table"]);
    let newer = table.replacen(" 2 ", " 3 ", 1);
    server.command::<u64>(&["HSET", "{x}:guard", "table", &newer]);
    let seen = report(&store.url(), &[]);
    assert_problems(
        &seen,
        &["run by another version of n-and-i, which this program does not know"],
    );
    assert!(!seen.to_string().contains("delete"), "{seen}");
    assert_eq!(seen["work"]["status"], "unknown");
}

#[test]
fn inspect_does_not_advise_deleting_a_partitioned_group_without_a_lease_table() {
    let server = RedisServer::start();
    for line in LEGACY_HASH.lines() {
        let (field, value) = line.split_once('\t').unwrap();
        server.command::<u64>(&["HSET", "{x}:guard", field, value]);
    }
    server.command::<u64>(&["EXPIRE", "{x}:guard", "900"]);
    let seen = report(&server.url(), &[]);
    assert_problems(&seen, &["run by another version of n-and-i"]);
    assert!(!seen.to_string().contains("delete"), "{seen}");
    assert_eq!(seen["work"]["status"], "unknown");
}

#[test]
fn addresses_are_shown_and_escaped() {
    for store in Store::both() {
        let first = Worker::sole_owner(&store, "", "x");
        assert_eq!(report(&store.url(), &[])["workers"][0].get("address"), Some(&Value::Null));
        let address = "é\u{202e}:80";
        first.publish(address);
        let seen = report(&store.url(), &["--owner-of=a"]);
        assert_eq!(seen["workers"][0]["address"], address);
        assert_eq!(seen["owner_of"]["answers"][0]["address"], address);
        assert!(look(&store.url(), &[]).1.contains(" first at é\\u{202e}:80\n"));
        assert!(look(&store.url(), &["--owner-of=a"]).1.ends_with(r" of 4, at é\u{202e}:80"));
    }
}
