//! The connections on which a registry reads the sentinels' epochs.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{FaultProxy, RedisServer, Sentinel};
use tokio::time::{sleep, timeout};

use crate::support::{
    HOUR, PATIENCE, register, renew, sentinels, unconnected, url_of, wait_for_other_sentinels,
};

/// Far longer than anything here should take.
const LIMIT: Duration = Duration::from_secs(180);
const SHORT: Duration = Duration::from_millis(100);

/// Three sentinels, of which the registry reaches the first through a proxy.
struct Setup {
    sentinels: [Sentinel; 3],
    proxy: FaultProxy,
    registry: RedisRegistry,
    server: RedisServer,
}

impl Setup {
    /// Returns once the registry has a connection to the primary and to each sentinel.
    async fn connected() -> Self {
        let server = RedisServer::start();
        let sentinels = sentinels(&server, 0);
        let proxy = FaultProxy::start(sentinels[0].port());
        let through_proxy = format!("127.0.0.1:{}", proxy.port());
        let url = url_of(&sentinels).replace(&sentinels[0].address(), &through_proxy);
        let setup = Self { sentinels, proxy, registry: unconnected(&url), server };
        // The vote sends two commands, and so does a link for its first answer.
        setup.register_until(HOUR, || setup.proxy.requests() >= 5).await;
        setup
    }

    async fn register_until(&self, interval: Duration, is_done: impl Fn() -> bool) {
        let requests = async {
            while !is_done() {
                register(&self.registry, interval).await.unwrap();
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(LIMIT, requests).await.expect("the condition must come true");
    }
}

#[tokio::test]
async fn a_link_stays_open_and_outlasts_the_connection_to_the_primary() {
    let setup = Setup::connected().await;
    let (connections, requests) = (setup.proxy.connections(), setup.proxy.requests());
    setup.register_until(HOUR, || setup.proxy.requests() >= requests + 10).await;
    assert_eq!(setup.proxy.connections(), connections);

    setup.server.command::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]);
    // This request may still use the closed connection.
    _ = register(&setup.registry, HOUR).await;
    setup.register_until(HOUR, || setup.proxy.connections() > connections).await;
    setup.register_until(HOUR, || setup.proxy.requests() >= requests + 20).await;
    assert_eq!(setup.proxy.connections(), connections + 1, "only the vote may connect");
}

#[tokio::test]
async fn a_reply_does_not_wait_for_a_frozen_sentinel_if_the_majority_answers() {
    let setup = Setup::connected().await;
    // This call fails unless some reply is quick. A wait for the frozen sentinel would delay every
    // reply, whereas a busy machine delays only some.
    wait_for_other_sentinels(&setup.registry, &setup.sentinels[1]).await;
}

#[tokio::test]
async fn a_reply_waits_for_silent_sentinels_as_long_as_its_own_groups_interval_allows() {
    let setup = Setup::connected().await;
    setup.sentinels.iter().for_each(Sentinel::suspend);
    let time_for = async |interval| {
        let start = Instant::now();
        register(&setup.registry, interval).await.unwrap();
        start.elapsed()
    };
    assert!(time_for(HOUR).await >= PATIENCE);
    let quick_reply = async { while time_for(SHORT).await > Duration::from_millis(150) {} };
    timeout(LIMIT / 3, quick_reply).await.expect("some reply must be quick");
}

#[tokio::test]
async fn a_silent_link_is_replaced_after_four_intervals() {
    let setup = Setup::connected().await;
    // First an open connection is silent, and then the attempt that replaces it.
    setup.proxy.silence_new(true);
    let (start, connections) = (Instant::now(), setup.proxy.connections());
    setup.register_until(HOUR, || start.elapsed() > SHORT).await;
    // Silence counts from the oldest unanswered query, which must not be older than `start`.
    let start = wait_for_other_sentinels(&setup.registry, &setup.sentinels[1]).await;
    setup.proxy.silence();
    setup.register_until(SHORT, || setup.proxy.connections() >= connections + 2).await;
    assert!(start.elapsed() >= 7 * SHORT, "{:?}", start.elapsed());
}

#[tokio::test]
async fn a_silent_attempt_that_a_group_with_a_long_interval_has_begun_is_replaced_for_another() {
    let mut setup = Setup::connected().await;
    setup.proxy.silence_new(true);
    let connections = setup.proxy.connections();
    setup.sentinels[0].restart();
    setup.register_until(HOUR, || setup.proxy.connections() > connections).await;
    setup.register_until(SHORT, || setup.proxy.connections() > connections + 1).await;
}

#[tokio::test]
async fn a_sentinel_that_refuses_gets_one_attempt_in_each_interval() {
    let setup = Setup::connected().await;
    let connections = setup.proxy.connections();
    setup.sentinels[0].command(&["SENTINEL", "REMOVE", "primary"]);
    let start = Instant::now();
    setup.register_until(SHORT, || setup.proxy.connections() >= connections + 6).await;
    assert!(start.elapsed() >= 5 * SHORT, "{:?}", start.elapsed());
}

/// Starts a stand-in for a dead host, whose connections fail after a second. Returns its port, and
/// the number of connections that have not failed yet.
fn dead_host() -> (u16, Arc<AtomicU32>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let pending = Arc::new(AtomicU32::new(0));
    let count = Arc::clone(&pending);
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let count = Arc::clone(&count);
            count.fetch_add(1, Ordering::SeqCst);
            thread::spawn(move || {
                thread::sleep(Duration::from_secs(1));
                count.fetch_sub(1, Ordering::SeqCst);
                drop(stream);
            });
        }
    });
    (port, pending)
}

/// Waiting for the dead sentinel would delay every request that meets an attempt to reach it,
/// whereas a busy machine delays only some.
#[tokio::test]
#[ignore = "long run in real time"]
async fn a_reply_does_not_wait_for_a_sentinel_whose_last_attempt_has_failed() {
    let server = RedisServer::start();
    let (dead, pending) = dead_host();
    let live = sentinels::<1>(&server, 0);
    let registry = unconnected(&url_of(&live).replace("//", &format!("//127.0.0.1:{dead},")));
    for has_partitions in [false, true] {
        let quick_reply = async {
            loop {
                // At this interval, an attempt has time to fail, and the next one follows soon.
                register(&registry, Duration::from_millis(500)).await.unwrap();
                sleep(SHORT).await;
                let meets_attempt = pending.load(Ordering::SeqCst) > 0;
                let start = Instant::now();
                if has_partitions {
                    renew(&registry, HOUR).await.unwrap();
                } else {
                    register(&registry, HOUR).await.unwrap();
                }
                let is_quick = start.elapsed() < PATIENCE / 2;
                if meets_attempt && is_quick && pending.load(Ordering::SeqCst) > 0 {
                    break;
                }
            }
        };
        timeout(LIMIT / 3, quick_reply).await.expect("some reply must be quick");
    }
}

#[tokio::test]
async fn a_reply_waits_for_sentinels_that_are_all_down() {
    let server = RedisServer::start();
    let [mut sentinel] = sentinels(&server, 0);
    let proxy = FaultProxy::start(sentinel.port());
    let registry = unconnected(&format!("redis+sentinel://127.0.0.1:{}/primary", proxy.port()));
    register(&registry, HOUR).await.unwrap();
    sentinel.kill();
    for _ in 0..2 {
        register(&registry, HOUR).await.unwrap();
    }

    sentinel.restart();
    proxy.silence_new(true);
    let connections = proxy.connections();
    while proxy.connections() == connections {
        sleep(SHORT).await;
        register(&registry, SHORT).await.unwrap();
    }
    let start = Instant::now();
    register(&registry, HOUR).await.unwrap();
    assert!(start.elapsed() >= PATIENCE, "{:?}", start.elapsed());
}

/// What a stand-in for a slow sentinel reports, and what it has seen.
#[derive(Default)]
struct StandIn {
    epoch: AtomicU32,
    connections: AtomicU32,
    /// The most commands on one connection.
    commands: AtomicU32,
}

/// Starts a stand-in for a distant sentinel, which delays each answer. Returns its port.
fn slow_sentinel(delay: Duration, stand_in: Arc<StandIn>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let stand_in = Arc::clone(&stand_in);
            stand_in.connections.fetch_add(1, Ordering::SeqCst);
            thread::spawn(move || {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                for (count, _) in (1..).zip(lines.filter(|line| line.starts_with('*'))) {
                    thread::sleep(delay);
                    let epoch = stand_in.epoch.load(Ordering::SeqCst);
                    _ = (&stream)
                        .write_all(format!("*2\r\n+config-epoch\r\n+{epoch}\r\n").as_bytes());
                    stand_in.commands.fetch_max(count, Ordering::SeqCst);
                }
            });
        }
    });
    port
}

#[tokio::test]
#[ignore = "long run in real time"]
async fn a_sentinel_that_is_always_too_late_keeps_its_connection_and_is_heard() {
    const INTERVAL: Duration = Duration::from_secs(1);
    let server = RedisServer::start();
    let sentinels = sentinels::<2>(&server, 0);
    for sentinel in &sentinels {
        sentinel.command(&["ACL", "SETUSER", "default", ">sesame"]);
    }
    let stand_in = Arc::new(StandIn::default());
    let slow = slow_sentinel(INTERVAL / 2, Arc::clone(&stand_in));
    let url = url_of(&sentinels).replace("//", &format!("//127.0.0.1:{slow},"));
    let registry = unconnected(&format!("{url}?sentinel_password=sesame"));

    // If only requests advanced the handshake, by one round trip each, it would take more than four
    // intervals.
    for _ in 0..6 {
        register(&registry, INTERVAL).await.unwrap();
        sleep(INTERVAL * 5 / 2).await;
    }
    assert_eq!(
        stand_in.connections.load(Ordering::SeqCst),
        2,
        "only the vote and the link may connect"
    );
    assert!(stand_in.commands.load(Ordering::SeqCst) >= 4, "the link must get past its handshake");

    stand_in.epoch.store(1, Ordering::SeqCst);
    // This answer is too late for its own request, unless the machine stalls.
    let mut result = register(&registry, INTERVAL).await;
    if result.is_ok() {
        sleep(INTERVAL * 5 / 2).await;
        result = register(&registry, INTERVAL).await;
    }
    let error = result.unwrap_err();
    assert!(error.to_string().contains("the sentinels report a failover"), "{error}");
}
