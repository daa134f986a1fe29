//! URLs that do not mean what their author thinks. `tests/redis-clients` tests their parameters.

use n_and_i_core_support::damage::reveals;
use n_and_i_redis::{ConnectError, Locator, RedisRegistry};
use n_and_i_test_support::{Log, Port, RedisServer, eventually_async};

/// The command refuses to move a group to the store in which it is already.
#[test]
fn urls_name_the_same_store_only_if_both_the_address_and_the_database_are_equal() {
    let locator = |url: &str| Locator::new(&format!("redis://{url}")).unwrap();
    for (other, is_same) in
        [(":secret@127.0.0.1:6379/0", true), ("127.0.0.1/1", false), ("127.0.0.1:6380", false)]
    {
        assert_eq!(locator("127.0.0.1").is_same(&locator(other)), is_same, "{other}");
    }
}

/// Returns what `connect` has logged once it waits for Redis.
async fn log_while_waiting(url: &str) -> Log {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    tokio::select! {
        ended = RedisRegistry::connect(url) => panic!("{ended:?}"),
        _ = eventually_async("it waits", || log.find("waiting for Redis")) => log.clone(),
    }
}

#[tokio::test]
async fn a_password_with_unescaped_url_delimiters_is_refused_and_not_shown() {
    let closed = Port::claim();
    let digits = closed.number().to_string();
    let passwords = [
        format!("{digits}?sesame"),
        format!("{digits}#sesame"),
        format!("{digits}/sesame"),
        format!("sesame@localhost:{digits}?sesame"),
        "sesame?sesame=sesame".to_owned(),
    ];
    for password in passwords {
        for (scheme, path) in [("redis", ""), ("rediss", "/0"), ("redis+sentinel", "/service")] {
            // The user's name is what a careless parser takes for the host.
            let url = format!("{scheme}://localhost:{password}@127.0.0.1{path}");
            let error = RedisRegistry::connect(&url).await.expect_err(&url);
            assert!(matches!(error, ConnectError::Url { .. }), "{url}: {error}");
            let text = error.to_string();
            assert!(text.contains("percent-encode the password"), "{url}: {text}");
            assert!(!reveals(&text, "sesame") && !reveals(&text, &digits), "{url}: {text}");
        }
    }
}

#[tokio::test]
async fn a_url_with_an_at_sign_in_its_query_connects_but_is_redacted_in_logs() {
    let server = RedisServer::start();
    RedisRegistry::connect(format!("{}?client_name=worker@localhost", server.url())).await.unwrap();

    let closed = Port::claim();
    let digits = closed.number().to_string();
    let log = log_while_waiting(&format!("redis://127.0.0.1:{digits}?a=sesame@localhost")).await;
    let text = format!("{:?}", log.events());
    assert!(text.contains("percent-encode the password"), "{text}");
    assert!(!reveals(&text, "sesame") && !reveals(&text, &digits), "{text}");
}

#[tokio::test]
async fn an_encoded_password_works() {
    let server = RedisServer::start();
    server.command::<String>(&["ACL", "SETUSER", "worker", "on", ">1#/?@", "~*", "+@all"]);
    for password in ["1%23%2F%3F%40", "1%23%2F%3F@"] {
        let url = format!("redis://worker:{password}@127.0.0.1:{}", server.port());
        RedisRegistry::connect(url).await.unwrap();
    }
}
