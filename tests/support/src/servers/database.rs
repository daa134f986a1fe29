//! A database for one test, on the PostgreSQL server that all tests share.

use std::env;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, Write};
use std::process::Command;
use std::sync::Arc;

use super::postgres_server::{PostgresServer, program, run};
use crate::isolation::assert_isolated;

/// An empty database, in which the user `postgres` needs no password.
///
/// `tests/run` starts one server for the whole run. Without that script, the concurrent tests of a
/// process share one. Roles and the `pg_stat` views belong to the whole server, so derive a role's
/// name from [`name`](Self::name), and filter those views by database. A test that stops or
/// reconfigures its server needs a [`PostgresServer`] of its own. So does one that counts the rows
/// or pages that a query reads, because other tests' transactions delay the pruning of dead rows.
#[derive(Debug)]
pub struct TestDatabase {
    name: String,
    port: u16,
    /// Keeps the server running, if this process has started it.
    _server: Option<Arc<PostgresServer>>,
}

impl TestDatabase {
    /// The environment variable with the port of the run's server.
    pub const PORT_VARIABLE: &str = "SHARED_POSTGRES_PORT";

    /// Creates a database with a random name. It lasts as long as the server.
    pub fn create() -> Self {
        assert_isolated();
        match env::var(Self::PORT_VARIABLE) {
            Ok(port) => {
                Self::create_at(port.parse().expect("the shared server's port is a number"), None)
            }
            Err(_) => Self::create_on(&PostgresServer::shared()),
        }
    }

    /// Like [`create`](Self::create), but on the given server.
    pub fn create_on(server: &Arc<PostgresServer>) -> Self {
        Self::create_at(server.port(), Some(Arc::clone(server)))
    }

    fn create_at(port: u16, server: Option<Arc<PostgresServer>>) -> Self {
        let name = format!("db_{:016x}", RandomState::new().build_hasher().finish());
        create_database(port, &name);
        Self { name, port, _server: server }
    }

    /// The database's name, which needs no quotes in SQL.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The server's port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The database's address for the user `postgres`.
    pub fn url(&self) -> String {
        self.url_of("postgres")
    }

    /// The database's address for another user.
    pub fn url_of(&self, user: &str) -> String {
        format!("postgres://{user}@127.0.0.1:{}/{}", self.port, self.name)
    }

    /// Returns a command for a client program such as `psql`, connected to this database. Its
    /// output is discarded unless the caller redirects it.
    pub fn client(&self, name: &str) -> Command {
        let mut command = program(name);
        command.args(["--dbname", &self.url()]);
        command
    }
}

/// Copies the template's files. Since version 15 the default is to copy through the WAL, which
/// takes about three times the CPU time.
fn create_database(port: u16, name: &str) {
    let script = format!(
        r"SELECT concat('CREATE DATABASE {name} TEMPLATE template0',
            CASE WHEN :SERVER_VERSION_NUM >= 150000 THEN ' STRATEGY file_copy' END) \gexec"
    );
    let (input, mut writer) = io::pipe().expect("a pipe");
    writeln!(writer, "{script}").expect("the script fits into the pipe");
    drop(writer);
    let url = format!("postgres://postgres@127.0.0.1:{port}/postgres?gssencmode=disable");
    let mut psql = program("psql");
    psql.args(["--no-psqlrc", "--set=ON_ERROR_STOP=1", "--dbname", &url]).stdin(input);
    run(psql);
}
