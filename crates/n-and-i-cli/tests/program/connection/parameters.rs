//! Parameters of a URL that other clients honour, and ours ignore.

use n_and_i_lease_table_tests::damage::reveals;
use n_and_i_test_support::RedisServer;

use super::{run, worker};
use crate::child::Program;
use crate::database::Database;

const WARNING: &str = "URL parameter is ignored";

/// Asserts that the commands report the database of the URL `differing`, but not of `agreeing`.
fn only_a_difference_is_reported(option: &str, agreeing: &str, differing: &str) {
    let worker = Program::run(&mut worker(&[option, differing]));
    worker.wait_for("working");
    worker.wait_for_error(WARNING);

    let (code, output) = run("inspect", &[option, differing]);
    assert_eq!(code, Some(1), "{output}");
    assert!(output.contains("is ignored") && output.contains("Stop all workers"), "{output}");
    assert!(!reveals(&output, "hunter2"), "{output}");

    // Both URLs lead to the worker's group.
    let (_, output) = run("inspect", &[option, agreeing]);
    assert!(output.contains("a:80") && !output.contains("is ignored"), "{output}");

    Program::start(&["inspect", "--list", option, differing]).wait_for_error(WARNING);
    assert!(run("inspect", &[option, differing, "--owner-of=1"]).1.contains(WARNING));
    assert_eq!(worker.stderr().iter().filter(|line| line.contains(WARNING)).count(), 1);
}

#[test]
fn an_ignored_redis_url_parameter_is_reported_only_if_it_names_another_database() {
    let server = RedisServer::start();
    server.command::<String>(&["CONFIG", "SET", "requirepass", "hunter2"]);
    let url = |database| format!("redis://:hunter2@127.0.0.1:{}?db={database}", server.port());
    only_a_difference_is_reported("--redis", &url(0), &url(1));
}

#[test]
fn an_ignored_postgres_url_parameter_is_reported_only_if_it_names_another_database() {
    let database = Database::new();
    let url = |name| format!("{}?database={name}", database.url());
    only_a_difference_is_reported("--postgres", &url(database.name()), &url("hunter2"));
}

#[test]
fn each_ignored_url_parameter_has_its_own_warning() {
    let server = RedisServer::start();
    let url = format!("redis://127.0.0.1:{}?db=3&ssl=true", server.port());
    let worker = Program::run(&mut worker(&["--redis", &url]));
    let list = Program::start(&["inspect", "--list", "--redis", &url]);
    for program in [worker, list] {
        program.wait_for_error("workers use database 0");
        program.wait_for_error("the connection is not encrypted");
    }
}
