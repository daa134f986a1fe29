//! URLs that a service shares with other drivers.

use n_and_i_core_support::damage::reveals;
use n_and_i_postgres::{
    ConnectError, DatabaseUrl, PostgresRegistry, PostgresStorage, UrlError, parse_url,
};
use n_and_i_test_support::{FaultProxy, Log, has_run_without_system_roots};
use sqlx::PgPool;

use super::tls_only_server;
use crate::{Database, ask};

#[tokio::test]
async fn a_parameter_that_contradicts_the_connection_is_refused_before_connecting() {
    let database = Database::new();
    let proxy = FaultProxy::start(database.port());
    let base = format!("postgres://postgres@127.0.0.1:{}/{}", proxy.port(), database.name());
    let cases: [(&[&str], &[&str]); 3] = [
        (
            &["db", "DB", "database", "Database", "dbName", "DBNAME", "db_name"],
            &["Stop all workers"],
        ),
        (&["username", "UserName", "User", "USER", "user_name"], &["before the host"]),
        (
            &[
                "schema",
                "Schema",
                "currentSchema",
                "currentschema",
                "search_path",
                "SEARCH_PATH",
                "searchPath",
                "current_schema",
                "schema_search_path",
            ],
            &["with_prefix", "include the schema in the names of tables", "Stop all workers"],
        ),
    ];
    for (names, remedies) in cases {
        for name in names {
            let url = format!("{base}?{name}=hunter2");
            let error = parse_url(&url).expect_err(&url);
            assert!(matches!(&error, UrlError::Parameter { name: named, .. } if named == name));
            let text = format!("{error} {error:?}");
            assert!(remedies.iter().all(|remedy| text.contains(remedy)), "{text}");
            assert!(!reveals(&text, "hunter2"), "{text}");

            assert_eq!(DatabaseUrl::parse(&url).unwrap_err(), error);
            let registry = PostgresRegistry::connect_url(&url).await.map(drop);
            let storage = PostgresStorage::<i64, i64>::connect_url(&url, "values").await.map(drop);
            for result in [registry, storage] {
                assert!(matches!(&result, Err(ConnectError::Url(cause)) if *cause == error));
            }
        }
    }
    assert_eq!(proxy.connections(), 0);
}

#[test]
fn a_parameter_is_compared_with_the_database_and_the_user_in_effect() {
    for (rest, is_accepted) in [
        ("me@host/a?dbname=b&database=b", true),
        ("me@host/a?dbname=b&database=a", false),
        ("me@host/a?user=you&username=you", true),
        ("me@host/a?user=you&username=me", false),
        // The database is named after the user by default.
        ("me@host?db=me", true),
        ("me@host?db=a", false),
        ("me@host/a%20b?db=a+b", true),
        ("me@host/a?db=A", false),
        ("me@host/a?schema=public,app", false),
        ("me@host/a?schema=app&schema=public", false),
    ] {
        assert_eq!(parse_url(&format!("postgres://{rest}")).is_ok(), is_accepted, "{rest}");
    }
}

#[test]
fn the_parameters_of_libpq_override_the_rest_of_the_url() {
    let url = "postgres://me:a@host:1/a?dbname=b&dbname=c&user=you&password=b&port=2";
    let options = parse_url(url).unwrap();
    let found = (options.get_database(), options.get_username(), options.get_port());
    assert_eq!(found, (Some("c"), "you", 2));
}

#[test]
fn the_security_settings_of_other_drivers_are_refused() {
    for query in [
        "channel_binding=require",
        "sslaccept=strict",
        "sslfactory=org.postgresql.ssl.DefaultJavaSSLFactory",
        "sslmode=no-verify",
    ] {
        let result = parse_url(&format!("postgres://me@host/a?schema=public&{query}"));
        assert!(matches!(result, Err(UrlError::Parameter { .. })), "{query}");
    }
}

#[tokio::test]
async fn harmless_parameters_connect_in_silence() {
    if has_run_without_system_roots() {
        return;
    }
    let (server, _directory) = tls_only_server();
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    for query in [
        "schema=public",
        "currentSchema=public",
        "search_path=public",
        "schema_search_path=public",
        "pgbouncer=true",
        "connection_limit=5",
        "pool_timeout=10",
        "ssl=true",
        "sslmode=require",
        "channel_binding=prefer",
        "supa=base-pooler.x",
        "options=-csearch_path%3Dstaging",
        "database=postgres&DB=postgres&dbName=postgres",
        "username=postgres&User=postgres",
        "db=&database=&username=&schema=&currentSchema=&search_path=&schema_search_path=",
    ] {
        let url = format!("{}?{query}", server.url("postgres"));
        PostgresRegistry::connect_url(&url).await.expect(query);
        let pool = PgPool::connect_lazy_with(parse_url(&url).expect(query));
        assert_eq!(ask(&pool, "SELECT current_database()::text").await, "postgres");
        pool.close().await;
    }
    // A busy machine can make the registry wait, which says nothing about the URL.
    let mut events = log.events();
    events.retain(|event| event.target == "n_and_i" && event.message != "waiting for PostgreSQL");
    assert!(events.is_empty(), "{events:?}");
}
