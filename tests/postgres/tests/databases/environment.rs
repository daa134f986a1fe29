//! `connect_url` under libpq's variables and default files.
//!
//! The tests of the command line compare each setting with `psql`. These show that the library
//! shares that behaviour, and that its errors are typed.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use n_and_i_postgres::{ConnectError, SettingOrigin, UrlError};

use crate::url::{connect, tls_only_server};

const CHILD_URL: &str = "N_AND_I_TEST_URL";
const TEST: &str = "environment::connect_url_follows_the_environment";

/// Runs this test again in a child process with only these variables, and returns its output.
fn outcome(url: &str, home: &Path, variables: &[(&str, &str)]) -> String {
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", TEST, "--nocapture"]).current_dir(home);
    child.env_clear().env("HOME", home).env(CHILD_URL, url).envs(variables.iter().copied());
    let output = child.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn print_outcome(url: &str) {
    match connect(url).await {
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
        let outcome = outcome(url, home, variables);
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
