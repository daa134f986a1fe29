//! Reports on a group's state.

use n_and_i_test_support::{RedisServer, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::scripted::{Store, Worker};
use super::{WAYS, assert_problems, look, report, settled_report, settles, worker};
use crate::child::Program;

/// Writes the data of a pairs group for the next minutes, so that no worker has to register in time. An
/// interval lasts half a second. Counters have one of these counts in even intervals, and the other
/// in odd ones.
fn write_group(server: &RedisServer, counts: [&str; 2]) {
    const SCRIPT: &str = "
        local time, key = redis.call('TIME'), KEYS[1]
        local open = math.floor((time[1] * 1000 + time[2] / 1000) / 500)
        redis.call('SET', key, 'counters 2 0000000500 c 2 1f a0 ' .. open, 'PX', 900000)
        for interval = open - 3, open + 1000 do
            redis.call('SET', '{x}:' .. interval, ARGV[1 + interval % 2], 'PX', 900000)
        end
        return 1";
    let start = ["EVAL", SCRIPT, "1", "{x}:guard"];
    server.command::<u64>(&[&start[..], &counts].concat());
}

#[test]
fn inspect_reports_a_group_as_absent_and_then_as_settled() {
    let server = RedisServer::start();
    let url = server.url();
    let mut absent = report(&url, &["--intervals", "5"]);
    assert_eq!(absent["server"]["role"], "primary");
    for field in ["t_ms", "server", "unchecked"] {
        absent[field].take();
    }
    let expected = json!({
        "t_ms": null, "prefix": "", "group": "x", "state": "absent", "similar": [], "sharing": null, "interval_ms": null,
        "open": null, "workers": [], "standing_by": [], "ownerless": [], "closed": [], "server": null,
        "findings": [], "notes": [], "unchecked": null, "placement": null, "failing": [],
        "work": { "status": "none", "text": "the group has no workers" },
    });
    assert_eq!(absent, expected);

    for (partitions, options) in WAYS {
        server.command::<String>(&["FLUSHALL"]);
        let _workers = [worker(&url, partitions), worker(&url, partitions)];
        let settled = settles(&server, 2);
        assert_problems(&settled, &[]);
        let sharing = if partitions.is_some() { "12 partitions" } else { "pairs" };
        assert_eq!((&settled["sharing"], &settled["interval_ms"]), (&json!(sharing), &json!(500)));
        let text = eventually("people are told, too", || {
            let (code, text) = look(&url, options);
            (code == Some(0) && text.contains("state      settled: 2 workers")).then_some(text)
        });
        assert!(text.starts_with("WORKING: "), "{text}");
        assert!(text.contains(&format!("\ngroup      x, {sharing}, interval 500ms\n")), "{text}");
        assert!(text.contains("findings   none"), "{text}");
        let refusing = settled_report(&url, &["--partitions", "13"]);
        assert_problems(&refusing, &[&format!("the group shares by {sharing}: it refuses")]);

        let (_, text) = look(&url, &["--prefix", "prod:"]);
        assert!(
            text.contains("\ngroup      x, prefix prod:\nstate      absent: no worker"),
            "{text}"
        );
    }
}

#[test]
fn with_pairs_the_status_line_is_derived_from_the_counters() {
    let server = RedisServer::start();
    for (counts, start) in [
        (["3", "3"], "WORKING: a steady number of workers has registered"),
        (["2", "3"], "UNKNOWN: "),
        (["0", "0"], "NOT WORKING: "),
    ] {
        write_group(&server, counts);
        let (_, text) = look(&server.url(), &[]);
        assert!(text.starts_with(start), "{text}");
        assert!(counts[0] != "0" || !text.contains("findings   none"), "{text}");
    }
}

#[test]
#[ignore = "long run in real time"]
fn a_count_that_changes_in_every_second_interval_is_a_finding_if_the_server_hides_data_loss() {
    const SCRIPT: &str = "
        local open = math.floor(redis.call('TIME')[1] * 2)
        for interval = open - 3, open + 1000 do
            redis.call('SET', '{x}:' .. interval, interval % 4 < 2 and 2 or 3, 'PX', 900000)
        end
        redis.call('SET', KEYS[1], 'counters 2 0000000500 - 2 1f a0 ' .. open, 'PX', 900000)";
    let server = RedisServer::start_without_id();
    server.command::<()>(&["EVAL", SCRIPT, "1", "{x}:guard"]);
    let seen = eventually("no stall interrupts the history", || {
        let seen = report(&server.url(), &["--intervals", "6"]);
        (seen["closed"].as_array()?.len() >= 8).then_some(seen)
    });
    assert_eq!(seen["state"], "flapping");
    assert_problems(&seen, &["keeps going up and down: no task has had an owner"]);
    assert_ne!(report(&server.url(), &[])["state"], "settled");
}

#[test]
fn with_pairs_owner_of_reports_the_index_of_the_owner() {
    let server = RedisServer::start();
    write_group(&server, ["3", "3"]);
    let seen = |task| look(&server.url(), &["--owner-of", task]);
    let (code, text) = seen("4711");
    assert!(text.starts_with("worker 1 of 3 has the task with the number 4711. "), "{text}");
    assert_eq!(code, Some(0));
    let indexes = |task| {
        let answers = &report(&server.url(), &["--owner-of", task])["owner_of"]["answers"];
        let answers = answers.as_array().unwrap().iter();
        answers.map(|answer| json!([answer["by"], answer["index"]])).collect::<Value>()
    };
    // As PostgreSQL computes them: ('x' || left(md5('-4'), 7))::bit(28)::int % 3
    assert_eq!(indexes("-4"), json!([["number", 1], ["name", 2]]));
    assert_eq!(indexes("dev-00016"), json!([["name", 2]]));
    let id = "67e55044-10b1-426f-9247-bb680e5fe030";
    assert_eq!(indexes(id), json!([["name", 2], ["uuid", 1]]));
    write_group(&server, ["2", "3"]);
    let (code, text) = seen("4711");
    assert!(text.starts_with("cannot tell who has the task"), "{text}");
    assert_eq!(code, Some(1));
}

#[test]
fn owner_of_explains_why_it_cannot_find_an_owner() {
    let mut server = RedisServer::start();
    let url = server.url();
    let error_status = 1;
    let no_group_status = 3;
    let refuses = |more: &[&str], expected: i32, message: &str| {
        for json in [&[][..], &["--json"]] {
            let start = ["inspect", "--name", "x", "--redis", &url, "--owner-of", "dev-00017"];
            let mut program = Program::start(&[&start[..], more, json].concat());
            assert_eq!(program.end().code(), Some(expected));
            let errors = program.stderr().join("\n");
            assert!(errors.starts_with("n-and-i: ") && errors.contains(message), "{errors}");
            let answers =
                program.stdout().iter().map(|line| crate::child::json(line)).collect::<Vec<_>>();
            assert_eq!(answers.len(), json.len());
            assert!(
                answers.iter().all(|answer| answer["owner_of"]["answers"] == json!([])),
                "{answers:?}"
            );
        }
    };
    refuses(&[], no_group_status, "there is no group \"x\"");
    refuses(&["--prefix", "prod:"], no_group_status, "there is no group \"prod:x\"");
    server.kill();
    refuses(&[], error_status, "it is not known which worker has the task: Redis at 127.0.0.1:");
}

#[test]
fn counters_are_read_for_as_many_intervals_as_asked_for() {
    let server = RedisServer::start();
    write_group(&server, ["2", "3"]);
    let open = |report: &Value| report["open"]["interval"].as_u64().unwrap();
    let before = open(&report(&server.url(), &[]));
    let seen = report(&server.url(), &["--intervals", "3"]);
    assert!(open(&seen) >= before + 3, "{seen}");
    let closed = seen["closed"].as_array().unwrap();
    assert!(closed.len() >= 3, "{seen}");
    for (closed, interval) in closed.iter().rev().zip((0..open(&seen)).rev()) {
        assert_eq!(*closed, json!({ "interval": interval, "count": 2 + interval % 2 }));
    }
}

#[test]
fn a_read_only_user_can_inspect_a_group() {
    let store = Store::Redis(RedisServer::start());
    let Store::Redis(server) = &store else { unreachable!() };
    let rules = ["on", ">secret", "~*", "+@all", "-@write", "-@dangerous", "+info", "+client"];
    server.command::<String>(&[&["ACL", "SETUSER", "onlooker"], &rules[..]].concat());
    let url = format!("redis://onlooker:secret@127.0.0.1:{}", server.port());
    let inspect = || {
        let report = report(&url, &[]);
        // A worker would need more.
        assert_problems(&report, &["Redis refuses what workers need: "]);
        assert_eq!(report["state"], "settled", "{report}");
        report
    };
    write_group(server, ["2", "2"]);
    assert_eq!(inspect()["closed"][1]["count"], 2);
    store.lose_data();
    Worker::sole_owner(&store, "", "x");
    assert_eq!(inspect()["workers"][0]["partitions"], json!([0, 1, 2, 3]));
}

#[test]
fn watching_prints_a_line_for_each_change() {
    let mut server = RedisServer::start();
    let url = server.url();
    let watch = ["inspect", "--name", "x", "--redis", &url, "--watch"];
    let mut text = Program::start(&watch);
    let mut json = Program::start(&[&watch[..], &["--json"]].concat());
    text.wait_for(" s  absent: no worker");
    json.wait_for("\"state\":\"absent\"");
    let _first = worker(&url, None);
    text.wait_for(" s  settled: 1 worker");
    json.wait_for("\"state\":\"settled\"");
    let _second = worker(&url, None);
    text.wait_for(" s  settled: 2 workers");
    server.command::<String>(&["CONFIG", "SET", "maxmemory", "1gb"]);
    server.command::<String>(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    text.wait_for("; WRONG: maxmemory-policy is volatile-lru");
    server.kill();
    text.wait_for(" s  unknown; WRONG: Redis at 127.0.0.1:");
    json.wait_for("\"state\":null");
    server.restart();
    for program in [&text, &json] {
        eventually("the group is seen to have settled again", || {
            program.stdout().last()?.contains("settled").then_some(())
        });
    }

    for (program, signal) in [(&mut text, Signal::TERM), (&mut json, Signal::INT)] {
        program.signal(signal);
        assert_eq!(program.end().code(), Some(0));
    }
    let changes: Vec<_> =
        text.stdout().iter().map(|line| line.split_once(" s  ").unwrap().1.to_owned()).collect();
    assert!(changes.windows(2).all(|two| two[0] != two[1]), "{changes:#?}");
    let settled = |report: &Value| {
        let count = report["closed"].as_array()?.last()?["count"].clone();
        let others = [&report["findings"], &report["standing_by"]].map(Clone::clone);
        (report["state"] == "settled").then_some((count, others))
    };
    let changes = json.json();
    let differ = |two: &[Value]| settled(&two[0]).is_none_or(|seen| settled(&two[1]) != Some(seen));
    assert!(changes.windows(2).all(differ), "{changes:#?}");
}

#[test]
fn an_interrupted_inspect_fails_and_prints_no_report() {
    let server = RedisServer::start();
    write_group(&server, ["2", "2"]);
    let before = server.calls("eval");
    let arguments = ["inspect", "--name", "x", "--intervals", "1000", "--redis", &server.url()];
    let mut onlooker = Program::start(&arguments);
    eventually("it looks", || (server.calls("eval") > before).then_some(()));
    onlooker.signal(Signal::TERM);
    assert_eq!(onlooker.end().code(), Some(1));
    assert!(onlooker.stdout().is_empty());
}
