//! `connect_url` and `parse_url` under libpq's variables and default files.
//!
//! The tests of the command line compare each setting with `psql`. These show that the library
//! shares that behaviour, and that its errors are typed.

mod settings;

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use n_and_i_postgres::{
    ConnectError, PostgresRegistry, PostgresStorage, SettingOrigin, UrlError, parse_url,
};
use n_and_i_test_support::{PostgresServer, TestDatabase, isolate};
use sqlx::PgPool;

use crate::url::{connect, tls_only_server};

const CHILD_URL: &str = "N_AND_I_TEST_URL";
const BY_URL: &str = "environment::connect_url_follows_the_environment";
const BY_POOL: &str = "environment::parse_url_comes_as_close_to_libpq_as_sqlx_can";

/// Runs a test again in a child process with only these variables, and returns its output.
fn outcome(test: &str, url: &str, home: &Path, variables: &[(&str, &str)]) -> String {
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", test, "--nocapture"]).current_dir(home);
    child.env_clear().env("HOME", home).env(CHILD_URL, url).envs(variables.iter().copied());
    let output = isolate(&mut child).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Connects a registry and a storage, and prints their common outcome.
async fn print_outcome(url: &str) {
    let outcome = connect(url).await;
    let of_storage = PostgresStorage::<i64, i64>::connect_url(url, "counters").await;
    assert_eq!(outcome.is_ok(), of_storage.is_ok(), "{outcome:?}, {of_storage:?}");
    match outcome {
        Ok(_) => println!("connected"),
        Err(ConnectError::Url(UrlError::Setting {
            name,
            value,
            origin: SettingOrigin::Environment,
            ..
        })) => println!("refused variable {name}={value}"),
        Err(error) => println!("{error}"),
    }
}

#[tokio::test]
async fn connect_url_follows_the_environment() {
    if let Ok(url) = env::var(CHILD_URL) {
        return print_outcome(&url).await;
    }
    let (server, home) = tls_only_server();
    let home = home.path();
    let check = |url: &str, variables: &[(&str, &str)], expected: &str| {
        let outcome = outcome(BY_URL, url, home, variables);
        assert!(outcome.contains(expected), "{url} {variables:?}: {outcome}");
    };
    let url = server.url("postgres");
    let require = format!("{url}?sslmode=require");
    check(&require, &[], "connected");
    // In sqlx, `allow` alone never encrypts.
    check(&format!("{url}?sslmode=allow&ssl=true"), &[], "connected");
    check(&require, &[("PGSSLROOTCERT", "server.pem")], "connected");
    check(&require, &[("PGSSLROOTCERT", "other.pem")], "invalid peer certificate");
    check(&require, &[("PGSSLROOTCERT", "absent")], "refused variable PGSSLROOTCERT=absent");
    check(&url, &[("PGSSLMODE", "verify_full")], "refused variable PGSSLMODE=verify_full");

    let port = server.port();
    let service = format!("[prod]\nhost=127.0.0.1\nport={port}\nsslmode=verify-full");
    fs::write(home.join(".pg_service.conf"), service).unwrap();
    let by_service = "postgres://postgres@/postgres?service=prod";
    check(by_service, &[("PGSSLROOTCERT", "server.pem")], "connected");
    check(by_service, &[("PGSSLROOTCERT", "other.pem")], "invalid peer certificate");

    fs::create_dir(home.join(".postgresql")).unwrap();
    fs::copy(home.join("other.pem"), home.join(".postgresql/root.crt")).unwrap();
    check(&require, &[], "invalid peer certificate");
}

#[test]
fn a_root_file_replaces_the_systems_roots() {
    let (server, home) = tls_only_server();
    let check = |query: &str, expected: &str| {
        let url = format!("{}?{query}", server.url("postgres"));
        // The server's root is among the system's roots, as if it were a public CA.
        let outcome = outcome(BY_URL, &url, home.path(), &[("SSL_CERT_FILE", "server.pem")]);
        assert!(outcome.contains(expected), "{query}: {outcome}");
    };
    check("sslmode=verify-full", "connected");
    for mode in ["require", "verify-ca", "verify-full"] {
        check(&format!("sslmode={mode}&sslrootcert=other.pem"), "invalid peer certificate");
    }
    fs::create_dir(home.path().join(".postgresql")).unwrap();
    fs::copy(home.path().join("other.pem"), home.path().join(".postgresql/root.crt")).unwrap();
    check("sslmode=verify-full", "invalid peer certificate");
    check("sslrootcert=system", "connected");
}

#[test]
fn a_stray_certificate_variable_does_not_keep_a_worker_from_a_server_without_tls() {
    let server = PostgresServer::start_with(&["unix_socket_directories=."]);
    let home = tempfile::tempdir().unwrap();
    let over_tcp = server.url("postgres");
    let over_socket = format!("{over_tcp}?host={}", server.data().display());
    for url in [over_tcp, over_socket] {
        for stray in ["", "absent"] {
            let outcome = outcome(BY_URL, &url, home.path(), &[("PGSSLCERT", stray)]);
            assert!(outcome.contains("connected"), "{url} {stray:?}: {outcome}");
        }
        let strict = [("PGSSLCERT", ""), ("PGSSLMODE", "require")];
        let outcome = outcome(BY_URL, &url, home.path(), &strict);
        assert!(outcome.contains("server does not support TLS"), "{url}: {outcome}");
    }
}

/// Connects through a pool, and prints the outcome.
async fn print_outcome_by_pool(url: &str) {
    let pool = match parse_url(url) {
        Ok(options) => PgPool::connect_lazy_with(options),
        Err(error) => return println!("{error}"),
    };
    match PostgresRegistry::connect(&pool).await {
        Ok(_) => println!("connected"),
        Err(error) => println!("{error}"),
    }
}

#[tokio::test]
async fn parse_url_comes_as_close_to_libpq_as_sqlx_can() {
    if let Ok(url) = env::var(CHILD_URL) {
        return print_outcome_by_pool(&url).await;
    }
    let (server, home) = tls_only_server();
    let check = |url: &str, variables: &[(&str, &str)], expected: &str| {
        let outcome = outcome(BY_POOL, url, home.path(), variables);
        assert!(outcome.contains(expected), "{url} {variables:?}: {outcome}");
    };
    let url = server.url("postgres");
    let alias = |query: &str| format!("{url}?host=alias.invalid&hostaddr=127.0.0.1&{query}");
    let root = [("PGSSLROOTCERT", "server.pem")];
    let system = [("SSL_CERT_FILE", "server.pem")];
    for mode in ["require", "verify-ca", "verify-full"] {
        check(&alias(&format!("sslmode={mode}")), &root, "not valid for name");
        check(&format!("{url}?sslmode={mode}"), &root, "connected");
    }
    check(&alias("sslmode=verify-ca"), &system, "not valid for name");
    check(&alias("sslrootcert=system"), &system, "not valid for name");
    check(
        &format!("{url}?sslmode=verify-ca&sslrootcert=other.pem"),
        &[],
        "invalid peer certificate",
    );
    // A pool trusts the system's roots too, but only for the right host name.
    check(&alias("sslmode=verify-ca&sslrootcert=other.pem"), &system, "not valid for name");
    check(&format!("{url}?sslmode=verify-ca&sslrootcert=other.pem"), &system, "connected");
    // Here the root file is the only one that the process trusts.
    check(&alias("sslmode=verify-ca&sslrootcert=server.pem"), &system, "connected");

    let empty = [("PGSSLCERT", "")];
    check(
        &alias("sslmode=require"),
        &empty,
        r#"PGSSLCERT="" from the environment does not provide"#,
    );
    check(&url, &empty, "unset it");
    let plain = TestDatabase::create();
    check(&plain.url(), &empty, "connected");
    check(&plain.url(), &[("PGSSLCERT", "absent")], "connected");
}
