//! Sentinels that disagree, are slow, or name a server that cannot be used.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use futures_lite::future::poll_once;
use n_and_i::RegistrationError;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{FaultProxy, Port, RedisServer, Sentinel};
use tokio::time::{sleep, timeout};

use super::register;

/// Far longer than anything here should take.
const LIMIT: Duration = Duration::from_secs(180);

/// A sentinel that suspects its server would reconnect, or attempt a failover.
const PATIENT: &str = "sentinel down-after-milliseconds primary 600000";

/// Registers, but blocks the registry's thread whenever one of these sentinels stalls. The registry
/// counts its patience in timer ticks, so the stall does not make it vote without that sentinel.
async fn register_in_step(
    registry: &RedisRegistry,
    sentinels: &[&Sentinel],
) -> Result<u32, RegistrationError> {
    tokio::select! {
        result = register(registry) => result,
        () = keep_in_step(sentinels) => unreachable!(),
    }
}

async fn keep_in_step(sentinels: &[&Sentinel]) {
    loop {
        for sentinel in sentinels {
            sentinel.command(&["PING"]);
        }
        sleep(Duration::from_millis(20)).await;
    }
}

fn watching(server: &RedisServer, settings: &str) -> Sentinel {
    let sentinel = Sentinel::watching(server.port(), &format!("{PATIENT}\n{settings}"));
    sentinel.await_contact();
    sentinel
}

fn replica_of(primary: &RedisServer) -> RedisServer {
    RedisServer::start_with(&["--replicaof", "127.0.0.1", &primary.port().to_string()])
}

/// Returns a registry that has not asked the sentinels yet.
fn unconnected(sentinels: &[&Sentinel]) -> RedisRegistry {
    RedisRegistry::from_locator(n_and_i_redis::Locator::new(&Sentinel::url_of(sentinels)).unwrap())
}

async fn transient_error(registry: &RedisRegistry, sentinels: &[&Sentinel]) -> String {
    match register_in_step(registry, sentinels).await {
        Err(RegistrationError::NotExecuted(cause)) => cause.to_string(),
        other => panic!("{other:?}"),
    }
}

/// Registers on a new connection, while the `late` sentinels are suspended for `millis`.
async fn register_with_late_answers(sentinels: &[&Sentinel], late: &[&Sentinel], millis: u64) {
    register_on(&unconnected(sentinels), sentinels, late, millis).await;
}

/// Like [`register_with_late_answers`], for a registry that exists.
async fn register_on(
    registry: &RedisRegistry,
    sentinels: &[&Sentinel],
    late: &[&Sentinel],
    millis: u64,
) {
    for sentinel in late {
        sentinel.suspend();
    }
    let resume = async {
        sleep(Duration::from_millis(millis)).await;
        for sentinel in late {
            sentinel.resume();
        }
        keep_in_step(sentinels).await;
    };
    tokio::select! {
        result = register(registry) => result.unwrap(),
        () = resume => unreachable!(),
    };
    // The vote may have been decided without them.
    for sentinel in late {
        sentinel.resume();
    }
}

fn is_unused(server: &RedisServer) -> bool {
    server.command::<u64>(&["DBSIZE"]) == 0
}

#[tokio::test]
async fn the_majority_wins_whether_the_wrong_sentinel_answers_first_or_last() {
    let [primary, lone] = [(); 2].map(|()| RedisServer::start());
    let [one, two, wrong] = [&primary, &primary, &lone].map(|server| watching(server, ""));
    for (late, millis) in [(&[&one, &two][..], 400), (&[&one], 400), (&[&wrong], 20)] {
        register_with_late_answers(&[&one, &two, &wrong], late, millis).await;
        assert!(is_unused(&lone), "{} sentinels were {millis} ms late", late.len());
    }
}

#[tokio::test]
async fn a_worker_that_has_once_given_up_on_the_majority_waits_for_it_in_the_next_vote() {
    let [primary, lone] = [(); 2].map(|()| RedisServer::start());
    let [one, two, wrong] = [&primary, &primary, &lone].map(|server| watching(server, ""));
    let all = [&one, &two, &wrong];
    let registry = unconnected(&all);
    one.suspend();
    two.suspend();
    register_in_step(&registry, &[&wrong]).await.unwrap();
    assert!(is_unused(&primary));

    // A cancelled request discards its connection.
    assert!(poll_once(register(&registry)).await.is_none());
    register_on(&registry, &all, &[&one, &two], 400).await;
    assert!(!is_unused(&primary));
}

#[tokio::test]
async fn the_address_that_most_sentinels_name_wins_if_a_server_has_two() {
    let [primary, unrelated] = [(); 2].map(|()| RedisServer::start());
    let alias = FaultProxy::start(primary.port());
    let [one, two, odd] = [primary.port(), primary.port(), alias.port()].map(|port| {
        let sentinel = Sentinel::watching(port, PATIENT);
        sentinel.await_contact();
        sentinel
    });
    // The sentinel keeps its connection, but the alias leads a worker to another server.
    alias.redirect(unrelated.port());
    for (late, millis) in [(&[&one, &two][..], 200), (&[&one], 200), (&[&odd], 20)] {
        register_with_late_answers(&[&one, &two, &odd], late, millis).await;
        assert!(is_unused(&unrelated), "{} sentinels were {millis} ms late", late.len());
    }
}

#[tokio::test]
async fn a_higher_epoch_beats_more_votes() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let current = watching(&new, "sentinel config-epoch primary 1");
    let [one, two, frozen] = [(); 3].map(|()| watching(&old, ""));
    // Two of four are no majority, so the vote waits for `current`.
    frozen.suspend();
    register_in_step(&unconnected(&[&one, &two, &frozen, &current]), &[&current]).await.unwrap();
    assert!(is_unused(&old));
}

#[tokio::test]
async fn a_sentinel_that_names_a_replica_or_a_dead_address_is_skipped() {
    let primary = RedisServer::start();
    let (replica, nobody) = (replica_of(&primary), Port::claim());
    let [one, two] = [(); 2].map(|()| watching(&primary, ""));
    for wrong in [watching(&replica, ""), Sentinel::watching(nobody.number(), "")] {
        register_in_step(&unconnected(&[&one, &two, &wrong]), &[&one, &two]).await.unwrap();
        // Also without a majority.
        register_in_step(&unconnected(&[&one, &wrong]), &[&one, &two]).await.unwrap();
    }
}

#[tokio::test]
async fn an_unusable_primary_does_not_send_workers_to_an_unrelated_one() {
    let [mut primary, lone] = [(); 2].map(|()| RedisServer::start());
    let [one, two, wrong] = [&primary, &primary, &lone].map(|server| watching(server, ""));
    let all = [&one, &two, &wrong];
    let (outvoted, tied) = (unconnected(&all), unconnected(&[&one, &wrong]));
    let error = transient_error(&tied, &all).await;
    assert!(error.contains("different primaries"), "{error}");
    assert!(error.contains(&lone.port().to_string()), "{error}");

    let nobody = Port::claim();
    primary.command::<()>(&["REPLICAOF", "127.0.0.1", &nobody.number().to_string()]);
    transient_error(&outvoted, &all).await;
    transient_error(&tied, &all).await;
    primary.kill();
    transient_error(&outvoted, &all).await;
    transient_error(&tied, &all).await;

    primary.restart();
    register_in_step(&outvoted, &all).await.unwrap();
    assert!(is_unused(&lone));
}

#[tokio::test]
async fn one_live_sentinel_is_enough_for_a_worker_with_a_short_timeout() {
    let primary = RedisServer::start();
    let [live, frozen, also_frozen] = [(); 3].map(|()| watching(&primary, ""));
    frozen.suspend();
    also_frozen.suspend();
    // The port stays claimed, so that no sentinel of a parallel test can answer there.
    let dead = Port::claim();
    let url = Sentinel::url_of(&[&frozen, &also_frozen, &live])
        .replace("//", &format!("//127.0.0.1:{},", dead.number()));
    // Like a worker, cancel each request long before the vote has given up on the frozen sentinels.
    // The shorter timeout never leaves time to wait for them again after the vote.
    for request_timeout in [400, 180].map(Duration::from_millis) {
        let registry = RedisRegistry::from_locator(n_and_i_redis::Locator::new(&url).unwrap());
        let requests = async {
            loop {
                if let Ok(result) = timeout(request_timeout, register(&registry)).await {
                    return result;
                }
            }
        };
        timeout(LIMIT, requests).await.expect("a request must get through").unwrap();
    }
}

/// Starts a stand-in for a sentinel, which names these servers in turn and then keeps to the last.
/// A real one would need a name that resolves at first, and then leaves DNS. Returns the URL.
fn sentinel_naming(mut servers: Vec<(&'static str, u16)>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis+sentinel://{}/primary", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let (host, port) = if servers.len() > 1 { servers.remove(0) } else { servers[0] };
            for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                let reply = match line.as_str() {
                    "MASTER" => "*0\r\n".to_owned(),
                    "GET-MASTER-ADDR-BY-NAME" => format!("*2\r\n+{host}\r\n+{port}\r\n"),
                    _ => continue,
                };
                (&stream).write_all(reply.as_bytes()).unwrap();
            }
        }
    });
    url
}

#[tokio::test]
async fn a_dns_failure_is_retried_for_a_host_from_a_sentinel_but_not_for_one_in_the_url() {
    // The empty label makes the resolver fail without asking a name server.
    const GONE: &str = "deleted..invalid";
    let primary = RedisServer::start();
    let [gone, up] = [GONE, "127.0.0.1"].map(|host| (host, primary.port()));
    // Each attempt of `connect` asks twice. Let each of the two steps fail once.
    let url = sentinel_naming(vec![gone, up, gone, up]);
    let registry = timeout(LIMIT, RedisRegistry::connect(url)).await.unwrap().unwrap();
    register(&registry).await.unwrap();

    // In the URL, it is a mistake.
    let url = format!("redis+sentinel://{GONE}/primary");
    let error = timeout(LIMIT, RedisRegistry::connect(url)).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("cannot be reached"), "{error}");
}
