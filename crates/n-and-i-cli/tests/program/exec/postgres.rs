//! Groups in PostgreSQL.

use std::time::Duration;

use n_and_i::Config;
use n_and_i_core_support::damage::reveals;
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{PostgresServer, eventually};
use rustix::process::Signal;

use crate::child::Program;
use crate::database::Database;

fn start(url: &str, more: &[&str]) -> Program {
    let group = ["exec", "--name", "x", "--interval", "1s", "--partitions", "4", "--postgres", url];
    Program::start(&[&group[..], more].concat())
}

#[test]
fn workers_share_the_partitions() {
    let database = Database::new();
    let script = ["--", "bash", "-c", r#"echo "has $N_AND_I_PARTITIONS"; exec sleep 600"#];
    let first = start(&database.url(), &script);
    first.wait_for("has 0,1,2,3");
    let each = start(&database.url(), &[&["--each"][..], &script].concat());
    eventually("the first one has two partitions, and the second has started the others", || {
        let latest = first.stdout().pop()?;
        let mut others = vec!['0', '1', '2', '3'];
        others.retain(|partition| !latest.contains(*partition));
        let is_started = |partition| each.stdout().contains(&format!("has {partition}"));
        (others.len() == 2 && others.into_iter().all(is_started)).then_some(())
    });
}

#[test]
#[ignore = "long run in real time"]
fn a_worker_with_a_ready_file_holds_one_connection() {
    let (database, directory) = (Database::new(), tempfile::tempdir().unwrap());
    let ready = directory.path().join("ready");
    let url = format!("--postgres={}?application_name=worker", database.url());
    // A late reply makes the worker open a spare connection, so the interval is long.
    let group = ["exec", "--name=x", "--interval=16s", "--partitions=4", &url];
    let file = ["--ready-file", ready.to_str().unwrap()];
    let script = ["--", "sh", "-c", "echo started; exec sleep 600"];
    let worker = Program::start(&[&group[..], &file, &script].concat());
    worker.wait_for("started");
    eventually("the worker is ready", || ready.exists().then_some(()));
    let connections: i64 = database.runtime.block_on(async {
        let pool = sqlx::PgPool::connect(&database.url()).await.unwrap();
        let count = "SELECT count(*) FROM pg_stat_activity
            WHERE datname = current_database() AND application_name = 'worker'";
        sqlx::query_scalar(count).fetch_one(&pool).await.unwrap()
    });
    assert_eq!(connections, 1, "{:?}", worker.stderr());
}

#[test]
fn a_gateway_finds_a_workers_address_and_exec_rejects_an_invalid_address() {
    let database = Database::new();
    let mut refused = start(&database.url(), &["--address=a\x1bb", "--", "true"]);
    assert_eq!(refused.end().code(), Some(2));
    refused.wait_for_error(r#"address is "a\u{1b}b", must have"#);

    let _worker = start(&database.url(), &["--address=127.0.0.1:8080", "--", "sleep", "600"]);
    let gateway = database.runtime.block_on(async {
        let pool = sqlx::PgPool::connect(&database.url()).await.unwrap();
        let config = Config::new("x", Duration::from_secs(1)).unwrap().with_partitions(4).unwrap();
        n_and_i_tokio::routing::gateway(PostgresRegistry::connect(&pool).await.unwrap(), config)
            .unwrap()
    });
    let owner = eventually("the key has an owner", || {
        database.runtime.block_on(gateway.refresh_owners()).ok()?;
        database.runtime.block_on(gateway.owner_of(&"key")).ok()?
    });
    assert_eq!(owner.address(), Some("127.0.0.1:8080"));
}

#[test]
#[ignore = "real fault scenario"]
fn exec_waits_for_an_unavailable_server_and_logs_no_password() {
    let mut server = PostgresServer::start();
    let url = server.url("postgres").replace("postgres@", "postgres:hunter2@");
    server.stop();
    let mut ended = start(&url, &["-vvv", "--", "true"]);
    let waiting = start(&url, &["--restart=never", "--", "echo", "done"]);
    for worker in [&ended, &waiting] {
        worker.wait_for_error("waiting for PostgreSQL address=\"127.0.0.1:");
    }
    ended.signal(Signal::TERM);
    assert_eq!(ended.end().code(), Some(0), "{:?}", ended.stderr());
    server.restart();
    waiting.wait_for("done");

    let mut wrong = start(&format!("{url}x"), &["--", "true"]);
    assert_eq!(wrong.end().code(), Some(1));
    let errors = wrong.stderr().join("\n");
    assert!(errors.contains("database \"postgresx\" does not exist"), "{errors}");
    for worker in [&ended, &waiting, &wrong] {
        assert!(!reveals(&worker.stderr().join("\n"), "hunter2"), "{:?}", worker.stderr());
    }
}
