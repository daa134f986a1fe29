//! Tests behind PgBouncer, where each request may run on a different server connection.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use n_and_i::Config;
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{Group, Port, Process, eventually};

use super::refusals::refusal;
use super::{Database, pool};

pub(crate) struct Pooler {
    _process: Process,
    _directory: tempfile::TempDir,
    port: Port,
}

impl Pooler {
    pub(crate) fn pool(&self, login: &str, database: &str) -> sqlx::PgPool {
        pool(&format!("postgres://{login}@127.0.0.1:{}/{database}", self.port.number()), 2)
    }
}

/// Starts a pooler that serves the database as `service`, and one that the server lacks as `gone`.
pub(crate) fn start(database: &Database, mode: &str) -> Pooler {
    start_at(database.port(), database.name(), mode)
}

/// Like [`start`], for a database on a server of the test's own.
pub(crate) fn start_at(server_port: u16, database: &str, mode: &str) -> Pooler {
    let (directory, port) = (tempfile::tempdir().unwrap(), Port::claim());
    let settings = directory.path().join("pgbouncer.ini");
    let users = directory.path().join("users");
    fs::write(&users, "\"postgres\" \"secret\"\n").unwrap();
    let server = format!("host=127.0.0.1 port={server_port}");
    // Two connections for all workers, where the mode can share them.
    let size = if mode == "session" { 10 } else { 2 };
    let text = format!(
        "[databases]\nservice = {server} dbname={database}\ngone = {server}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
        listen_port = {}\nunix_socket_dir =\nauth_type = md5\nauth_file = {}\npool_mode = {mode}\n\
        default_pool_size = {size}\nignore_startup_parameters = extra_float_digits\n",
        port.number(),
        users.display()
    );
    fs::write(&settings, text).unwrap();
    let mut command = Command::new("pgbouncer");
    if rustix::process::getuid().is_root() {
        // PgBouncer refuses to run as root, so run it as `nobody`.
        std::os::unix::fs::chown(directory.path(), Some(65_534), None).unwrap();
        command.uid(65_534);
    }
    let process = Process::start(command.arg(&settings).current_dir("/"));
    eventually("PgBouncer listens", || {
        std::net::TcpStream::connect(("127.0.0.1", port.number())).ok()
    });
    Pooler { _process: process, _directory: directory, port }
}

#[tokio::test]
async fn connect_fails_on_a_wrong_login_or_database() {
    let database = Database::new();
    let pooler = start(&database, "transaction");
    for (login, name, cause) in [
        ("postgres:wrong", "service", "authentication failed"),
        ("nobody:secret", "service", "authentication failed"),
        ("postgres:secret", "other", "no such database"),
        ("postgres:secret", "gone", "does not exist"),
    ] {
        let error = refusal(&pooler.pool(login, name)).await;
        assert!(error.contains(cause), "{login} at {name}: {error}");
    }
}

#[tokio::test]
async fn every_pgbouncer_mode_works_on_a_fresh_database() {
    tokio::join!(share("session"), share("transaction"), share("statement"));
}

async fn share(mode: &str) {
    let database = Database::new();
    let pooler = start(&database, mode);
    let config =
        Config::new("pooled", Duration::from_secs(1)).unwrap().with_partitions(64).unwrap();
    let mut group = Group::of(&config);
    for _ in 0..5 {
        let registry =
            PostgresRegistry::connect(&pooler.pool("postgres:secret", "service")).await.unwrap();
        group.join(registry, &config);
    }
    group.settled().await;
    group.leave(0).await;
    group.crash(1).await;
    group.settled().await;
    group.check();
}
