//! Parameters of a URL that other clients honour, and ours do not.

use n_and_i_core_support::damage::reveals;
use n_and_i_test_support::RedisServer;

use super::{run, worker};
use crate::child::Program;
use crate::database::Database;

/// Asserts that every command refuses the URL as a usage error with this text, and hides `hunter2`.
fn assert_refused(option: &str, url: &str, text: &str) {
    let exec = ["exec", "--name=x", "--interval=1s", "--partitions=4"];
    for words in [
        &[&exec[..], &[option, url, "--", "true"]].concat()[..],
        &[&exec[..], &["--redis=redis://127.0.0.1:1", "--moved-from", url, "--", "true"]].concat(),
        &["inspect", "--name=x", option, url],
        &["inspect", "--list", option, url],
        &["drain", "--name=x", "a:80", option, url],
        &["demo", "--partitions=4", option, url],
    ] {
        let mut program = Program::start(words);
        assert_eq!(program.end().code(), Some(2), "{words:?}");
        let output = [program.stdout(), program.stderr()].concat().join(" ");
        assert!(output.contains(text) && !reveals(&output, "hunter2"), "{output}");
    }
}

/// Asserts that a worker runs and is found, and that neither command mentions a parameter.
fn assert_accepted_in_silence(option: &str, url: &str) {
    let worker = Program::run(&mut worker(&[option, url]));
    worker.wait_for("working");
    let (_, output) = run("inspect", &[option, url]);
    assert!(output.contains("a:80") && !output.contains("parameter"), "{output}");
    assert!(!worker.stderr().concat().contains("parameter"), "{:?}", worker.stderr());
}

#[test]
fn a_redis_url_that_contradicts_its_connection_is_refused_before_anything_is_sent() {
    let server = RedisServer::start();
    server.command::<String>(&["CONFIG", "RESETSTAT"]);
    let url = |query| format!("redis://:hunter2@127.0.0.1:{}?{query}", server.port());
    assert_refused("--redis", &url("db=1"), "database 0");
    assert_refused("--redis", &url("ssl=true"), "rediss://");
    assert_eq!(server.calls("auth") + server.calls("hello"), 0);
}

#[test]
fn a_redis_url_with_agreeing_or_harmless_parameters_is_accepted() {
    let server = RedisServer::start();
    let url = format!("redis://127.0.0.1:{}?db=0&family=0&abortConnect=false", server.port());
    assert_accepted_in_silence("--redis", &url);
}

#[test]
fn a_postgres_url_is_refused_only_if_it_names_another_database_or_schema() {
    let database = Database::new();
    let url = |query: &str| format!("{}?{query}", database.url());
    assert_refused("--postgres", &url("database=hunter2"), "database");
    assert_refused("--postgres", &url("schema=hunter2"), "prefix");
    let agreeing = format!("database={}&schema=public&pgbouncer=true", database.name());
    assert_accepted_in_silence("--postgres", &url(&agreeing));
}
