//! How a worker is told where its group was.

use n_and_i_lease_table_tests::damage::reveals;
use n_and_i_test_support::{FaultProxy, RedisServer, TestDatabase, unique_name};

use super::shell;
use crate::child::{Program, program};

const VARIABLE: &str = "N_AND_I_MOVED_FROM_URL";

#[test]
fn a_url_from_the_environment_reaches_neither_the_program_nor_the_output() {
    let (old, new) = (RedisServer::start(), RedisServer::start());
    old.command::<()>(&["CONFIG", "SET", "requirepass", "hunter2"]);
    let url = old.url().replace("://", "://:hunter2@");
    let options = ["-vvv", "--each", "--partitions=1", "--moved-from-name=y", "--restart=never"];
    let mut worker =
        Program::run(shell(&new, "1s", &options, "env | grep N_AND_I").env(VARIABLE, &url));
    let mut help = Program::run(program(&["exec", "--help"]).env(VARIABLE, &url));
    for (process, expected) in [(&mut worker, "old group has ended"), (&mut help, VARIABLE)] {
        assert!(process.end().success());
        let output = [process.stdout(), process.stderr()].concat().join("\n");
        assert!(output.contains(expected) && !reveals(&output, "hunter2"), "{output}");
    }
}

#[test]
fn an_empty_moved_from_url_variable_is_a_usage_error() {
    let server = RedisServer::start();
    let mut worker = Program::run(shell(&server, "1s", &[], "true").env(VARIABLE, ""));
    assert_eq!(worker.end().code(), Some(2));
    worker.wait_for_error(VARIABLE);
}

#[test]
fn a_moved_from_url_that_reaches_the_same_server_does_not_block_the_worker() {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let alias = format!("redis://127.0.0.1:{}", proxy.port());
    let workers = ["--partitions=4", "--prefix=pairs:"].map(|sharing| {
        Program::run(&mut shell(
            &server,
            "1s",
            &[sharing, "--moved-from", &alias],
            "echo started; exec sleep 600",
        ))
    });
    for worker in workers {
        worker.wait_for_error("group has not moved");
        worker.wait_for("started");
    }
}

#[test]
fn a_worker_warns_if_the_old_store_has_no_data_on_the_group() {
    let (server, database) = (RedisServer::start(), TestDatabase::create());
    for (kind, url) in [("redis", server.url()), ("postgres", database.url())] {
        for sharing in ["--partitions=4", "--prefix=pairs:"] {
            let name = unique_name("old");
            let old = ["--moved-from", &url, "--moved-from-name", &name, "--moved-from-prefix=a:"];
            let new = RedisServer::start();
            let options = [&old[..], &[sharing]].concat();
            let worker = Program::run(&mut shell(&new, "10s", &options, "true"));
            let warning = worker.wait_for_error("old group was not found");
            let place = format!(r#"registry="{kind}" old_name="{name}" old_prefix="a:""#);
            for part in [&place, "second owner", "--moved-from-prefix"] {
                assert!(warning.contains(part), "{warning}");
            }
        }
    }
}
