//! URLs of sentinels: their credentials, and the mistakes that `RedisRegistry::connect` names.

use n_and_i_core_support::damage::reveals;
use n_and_i_redis::{ConnectError, Locator, RedisRegistry};
use n_and_i_test_support::{RedisServer, Sentinel};

use super::register;

/// Returns the error of `connect`, which must not show a password.
async fn refused(url: &str) -> ConnectError {
    let error = RedisRegistry::connect(url).await.expect_err(url);
    assert!(!reveals(&error.to_string(), "sesame"), "{error}");
    error
}

#[tokio::test]
async fn sentinels_and_servers_have_their_own_credentials() {
    let server = RedisServer::start();
    server.command::<()>(&["ACL", "SETUSER", "worker", "on", ">sesame-1", "~*", "+@all"]);
    let sentinel = Sentinel::watching(server.port(), "");
    let address = sentinel.address();
    let commands = ["+sentinel|master", "+sentinel|get-master-addr-by-name"];
    sentinel.command(&[&["ACL", "SETUSER", "watcher", "on", ">sesame&2"], &commands[..]].concat());
    sentinel.command(&["ACL", "SETUSER", "default", "off"]);
    let url = format!(
        "redis+sentinel://worker:sesame-1@{address}/primary/5\
         ?sentinel_username=watcher&sentinel_password=sesame%262"
    );
    register(&RedisRegistry::connect(&url).await.unwrap()).await.unwrap();
    let keyspace: String = server.command(&["INFO", "keyspace"]);
    assert!(keyspace.contains("db5:") && !keyspace.contains("db0:"), "{keyspace}");

    for (wrong, answer) in [
        (url.replace("%262", "-3"), "WRONGPASS"),
        (url.split_once('?').unwrap().0.to_owned(), "NOAUTH"),
        (url.replace("primary", "other"), "No such master"),
    ] {
        let error = refused(&wrong).await;
        assert!(matches!(error, ConnectError::SentinelRefused { .. }), "{error}");
        assert!(error.to_string().contains(answer), "{error}");
    }
    let error = refused(&url.replace("sesame-1", "sesame-3")).await;
    assert!(matches!(error, ConnectError::Refused { .. }), "{error}");
}

#[tokio::test]
async fn the_error_for_a_plain_url_of_a_sentinel_suggests_a_working_url() {
    let server = RedisServer::start();
    let sentinel = Sentinel::watching(server.port(), "");
    let address = sentinel.address();
    for plain in [address.clone(), format!("{address}/1"), format!(":sesame@{address}")] {
        let error = refused(&format!("redis://{plain}")).await;
        let ConnectError::IsSentinel { url, .. } = error else { panic!("{plain}: {error}") };
        RedisRegistry::connect(url).await.unwrap();
    }
    sentinel.command(&["ACL", "SETUSER", "default", ">sesame"]);
    let error = refused(&format!("redis://:sesame@{address}")).await;
    assert!(matches!(error, ConnectError::IsSentinel { .. }), "{error}");
}

/// `inspect` prints these addresses.
#[tokio::test]
async fn a_password_in_the_list_of_sentinels_is_hidden_but_a_sentinel_that_answers_is_named() {
    let server = RedisServer::start();
    let sentinel = Sentinel::watching(server.port(), "");
    // The empty label makes the resolver fail without asking a name server.
    let url = format!("redis+sentinel://{},password=sesame..invalid/primary", sentinel.address());
    let config =
        redis::AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let states = Locator::new(&url).unwrap().sentinel_states(&config).await;
    assert_eq!(states[0].0, sentinel.address());
    assert!(states[1].1.is_err() && !reveals(&format!("{states:?}"), "sesame"), "{states:?}");
}

#[test]
fn a_malformed_url_of_sentinels_names_the_mistake() {
    for (url, mistake) in [
        ("redis+sentinel://:sesame@localhost", "service name is missing"),
        ("redis+sentinel://:sesame@/primary", "host or host:port"),
        ("redis+sentinel://localhost:/primary", "host or host:port"),
        ("redis+sentinel://localhost,/primary", "host or host:port"),
        ("redis+sentinel://worker:sesame/primary", "host or host:port"),
        ("redis+sentinel://worker:1/sesame@localhost", "%2F"),
        ("redis+sentinel://:open#sesame@localhost/primary", "%23"),
        ("redis+sentinel://localhost/primary?sentinel_password=open#sesame", "%23"),
        ("redis+sentinel://localhost/primary/sesame", "database"),
        ("redis+sentinel://localhost/primary?password=sesame", "sentinel_password"),
        ("rediss+sentinel://localhost/primary?password=sesame", "sentinel_password"),
        ("redis+sentinel://localhost/primary?ssl_ca_certs=sesame", "rediss+sentinel"),
        ("redis+sentinel://localhost/primary?sentinel_password=sesame%ff", "UTF-8"),
        ("redis+sentinel://localhost/primary?sentinel_username=a", "needs sentinel_password"),
        ("redis+sentinel://localhost/primary?protocol=sesame", "protocol"),
        ("redis-sentinel://:sesame@localhost?sentinelServiceName=primary", "the scheme"),
    ] {
        let error = Locator::new(url).expect_err(url);
        assert!(!reveals(&error.to_string(), "sesame"), "{error}");
        let ConnectError::Url { reason } = &error else { panic!("{url}: {error}") };
        assert!(reason.contains(mistake), "{url}: {error}");
    }
}
