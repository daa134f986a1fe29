//! Checks what workers log on a real server. The tests of the crate `n-and-i` cover each single
//! message.

use std::thread;
use std::time::Duration;

use n_and_i::scripts::Call;
use n_and_i::{Config, PairStore, Request, Stamp};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Log, RedisServer};
use tracing::Level;

#[tokio::test]
async fn a_script_is_logged_each_time_the_server_lacks_it() {
    let server = RedisServer::start();
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let registry = RedisRegistry::from_client(server.client());
    let config = Config::new("feeds", Duration::from_secs(600)).unwrap().with_prefix("p:").unwrap();
    let request = || Request::new(config.group(), Stamp::from_u128(1), None);
    for loads in 1..=2 {
        for _ in 0..2 {
            assert_eq!(registry.register(request()).await.unwrap().warning, None);
        }
        assert_eq!(log.count("script loaded"), loads);
        server.command::<()>(&["SCRIPT", "FLUSH"]);
    }
    assert!(log.events().iter().all(|event| event.level >= Level::INFO), "{log:?}");
    let event = log.find("script loaded").unwrap();
    assert_eq!(event.level, Level::DEBUG);
    assert_eq!(event.fields["group"], "feeds");
    assert_eq!(event.fields["sha"], Call::register(&request()).script.sha1);
}

#[test]
fn a_worker_prints_nothing_without_a_tracing_subscriber() {
    let mut server = RedisServer::start();
    let url = server.url();
    let quiet = || {
        let output = crate::worker_command("quiet-worker").args([&url, "quiet"]).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(output.stdout.is_empty() && output.stderr.is_empty(), "{output:?}");
    };
    quiet();
    // The worker must print nothing during an outage either.
    server.kill();
    thread::scope(|scope| {
        scope.spawn(quiet);
        thread::sleep(Duration::from_millis(500));
        server.restart();
    });
}
