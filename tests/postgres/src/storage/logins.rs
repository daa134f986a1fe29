//! How a storage opens and replaces its connections.

use std::fs::{self, Permissions};
use std::future::ready;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use n_and_i::Storage;
use n_and_i_test_support::{Log, PostgresServer, has_run_without_system_roots};
use sqlx::postgres::PgPoolOptions;
use tokio::time::sleep;

use super::{Counters, counters, save};
use crate::url::tls_only_server;
use crate::{ask, comes_true, execute, pool};

#[tokio::test]
async fn a_url_verifies_the_server_as_libpq_does() {
    if has_run_without_system_roots() {
        return;
    }
    let (server, directory) = tls_only_server();
    let connect = async |mode: &str, root: &str| {
        // The certificate does not have this name.
        let url = server.url("postgres").replace("127.0.0.1", "localhost");
        let root = directory.path().join(root);
        let url = format!("{url}?hostaddr=127.0.0.1&sslmode={mode}&sslrootcert={}", root.display());
        // Spawning shows that the future is `Send`.
        tokio::spawn(async move { Counters::connect_url(&url, "counters").await }).await.unwrap()
    };
    let storage = connect("verify-ca", "server.pem").await.unwrap();
    save(&storage, 7, 1, None).await.unwrap();
    // The tunnel must close its side too.
    drop(storage);
    let sessions =
        "SELECT count(*) = 1 FROM pg_stat_activity WHERE backend_type = 'client backend'";
    comes_true(&pool(&server.url("postgres"), 1), sessions).await;
    for (mode, root) in [("require", "other.pem"), ("verify-full", "server.pem")] {
        let error = connect(mode, root).await.unwrap_err().to_string();
        assert!(error.contains("certificate"), "{mode}: {error}");
    }
}

#[tokio::test]
async fn a_new_connection_uses_the_rotated_password() {
    let rules = "host all postgres 127.0.0.1/32 trust\nhost all all 127.0.0.1/32 password";
    let mut server = PostgresServer::start_with_files(&[], &[("pg_hba.conf", rules)]);
    let admin = pool(&server.url("postgres"), 1);
    execute(&admin, "CREATE ROLE worker LOGIN SUPERUSER").await;
    let directory = tempfile::tempdir().unwrap();
    let passfile = directory.path().join("pgpass");
    let token = directory.path().join("token");
    let rotate = async |password: &str| {
        execute(&admin, &format!("ALTER ROLE worker PASSWORD '{password}'")).await;
        fs::write(&token, password).unwrap();
        fs::write(&passfile, format!("*:*:*:*:{password}")).unwrap();
        fs::set_permissions(&passfile, Permissions::from_mode(0o600)).unwrap();
    };
    rotate("first").await;

    let url = server.url("postgres").replace("postgres@", "worker@");
    let by_url =
        Counters::connect_url(&format!("{url}?passfile={}", passfile.display()), "t").await;
    let source = token.clone();
    let by_callback = Counters::connect_with(&pool(&url, 1), "t", move |options| {
        ready(fs::read_to_string(&source).map(|token| options.password(&token)))
    })
    .await;
    rotate("second").await;
    server.stop();
    server.restart();
    save(&by_url.unwrap(), 7, 1, None).await.unwrap();
    assert_eq!(by_callback.unwrap().load(&7).await.unwrap().0, 1);
}

#[tokio::test]
async fn a_replacement_connection_needs_only_the_table_and_a_writable_server() {
    const WARNING: &str = "PostgreSQL connection cannot be replaced";
    const LIFETIME: Duration = Duration::from_millis(50);
    let (database, admin, _) = counters().await;
    let (user, _) = database.user().await;
    // The registry's schema exists, but is closed to this user.
    let grant =
        format!("CREATE SCHEMA n_and_i; GRANT SELECT, INSERT, UPDATE ON counters TO {user}");
    execute(&admin, &grant).await;
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let pool = PgPoolOptions::new().max_lifetime(LIFETIME).connect_lazy(&database.url_of(&user));
    let storage = Counters::connect(&pool.unwrap(), "counters").await.unwrap();
    let warns_of = |cause| {
        let mut warnings = log.events().into_iter().filter(|event| event.message == WARNING);
        warnings.any(|event| event.fields["error"].contains(cause))
    };
    let started = Instant::now();
    let load_later = async || {
        assert!(started.elapsed() < Duration::from_mins(3), "{:?}", log.events());
        sleep(LIFETIME).await;
        storage.load(&7).await.unwrap();
    };

    let now = ask(&admin, "SELECT now()::text").await;
    let old = format!(
        "SELECT count(*)::text FROM pg_stat_activity WHERE usename = '{user}' AND backend_start < '{now}'"
    );
    while ask(&admin, &old).await != "0" {
        load_later().await;
        assert!(!warns_of("n_and_i"), "{:?}", log.events());
    }

    execute(&admin, &format!("ALTER ROLE {user} SET default_transaction_read_only = on")).await;
    while !warns_of("read-only") {
        load_later().await;
    }
}
