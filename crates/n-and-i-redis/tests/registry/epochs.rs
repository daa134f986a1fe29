//! Single requests to a primary that keeps answering, while the sentinels change their epoch.
//! `tests/redis-clients` takes whole groups through real failovers.

use std::time::{Duration, Instant};

use n_and_i::RegistrationError;
use n_and_i_redis::{Locator, RedisRegistry};
use n_and_i_test_support::{FaultProxy, RedisServer, Sentinel};
use redis::AsyncConnectionConfig;

use crate::support::{
    HOUR, PATIENCE, counted, in_epoch, register, sentinels, unconnected, url_of,
    wait_for_other_sentinels,
};

/// Makes the sentinels name `server` in this epoch. This also closes their connections.
fn announce(sentinels: &mut [Sentinel], server: &RedisServer, epoch: u64) {
    sentinels.iter_mut().for_each(Sentinel::kill);
    for sentinel in sentinels {
        sentinel.replace(server.port(), &in_epoch(epoch));
    }
}

/// Asserts that the next request fails, and that the one after it reaches `new`.
async fn assert_follows(registry: &RedisRegistry, old: &RedisServer, new: &RedisServer) {
    assert_fails_without_a_reply(registry, old).await;
    register(registry, HOUR).await.unwrap();
    assert_eq!(counted(new), 1);
}

/// Freezes `old`, so that only a sentinel's answer can end the request, however late it comes.
async fn assert_fails_without_a_reply(registry: &RedisRegistry, old: &RedisServer) {
    old.suspend();
    let request = tokio::time::timeout(HOUR / 60, register(registry, HOUR));
    assert_reports_failover(request.await.expect("the request must fail"));
}

fn assert_reports_failover(result: Result<(), RegistrationError>) {
    let error = result.unwrap_err();
    assert!(matches!(error, RegistrationError::Unknown(_)), "{error:?}");
    assert!(error.to_string().contains("the sentinels report a failover"), "{error}");
}

#[tokio::test]
async fn the_first_request_after_a_failover_fails_even_if_all_sentinels_have_restarted() {
    for _ in 0..10 {
        let [old, new] = [(); 2].map(|()| RedisServer::start());
        let mut sentinels = sentinels::<3>(&old, 0);
        let registry = unconnected(&url_of(&sentinels));
        wait_for_other_sentinels(&registry, &sentinels[1]).await;

        announce(&mut sentinels, &new, 1);
        let start = Instant::now();
        let result = register(&registry, HOUR).await;
        // After a stall of the machine, the sentinels rightly count as silent.
        if result.is_ok() && start.elapsed() >= PATIENCE {
            continue;
        }
        assert_reports_failover(result);
        register(&registry, HOUR).await.unwrap();
        assert_eq!(counted(&new), 1);
        return;
    }
    panic!("the sentinels must answer in time at least once");
}

#[tokio::test]
async fn one_higher_epoch_fails_a_request_although_the_majority_has_answered_first() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let mut sentinels = sentinels::<3>(&old, 0);
    let registry = unconnected(&url_of(&sentinels));
    wait_for_other_sentinels(&registry, &sentinels[1]).await;

    announce(&mut sentinels[..1], &new, 1);
    assert_fails_without_a_reply(&registry, &old).await;
}

#[tokio::test]
async fn a_vote_for_another_connection_does_not_hide_a_failover() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let mut sentinels = sentinels::<3>(&old, 0);
    let locator = Locator::new(&url_of(&sentinels)).unwrap();
    let registry = RedisRegistry::from_locator(locator.clone());
    wait_for_other_sentinels(&registry, &sentinels[1]).await;

    announce(&mut sentinels, &new, 1);
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    locator.connect(None, &config).await.unwrap();
    assert_follows(&registry, &old, &new).await;
}

#[tokio::test]
async fn the_first_failover_of_sentinels_that_were_set_up_from_scratch_is_noticed() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let mut sentinels = sentinels::<3>(&old, 5);
    let registry = unconnected(&url_of(&sentinels));
    wait_for_other_sentinels(&registry, &sentinels[1]).await;

    announce(&mut sentinels, &old, 0);
    wait_for_other_sentinels(&registry, &sentinels[1]).await;
    announce(&mut sentinels, &new, 1);
    assert_follows(&registry, &old, &new).await;
}

#[tokio::test]
async fn a_minority_with_a_lower_epoch_fails_no_later_request() {
    let [server, unrelated] = [(); 2].map(|()| RedisServer::start());
    let mut sentinels = sentinels::<3>(&server, 5);
    let registry = unconnected(&url_of(&sentinels));
    register(&registry, HOUR).await.unwrap();

    announce(&mut sentinels[..1], &unrelated, 0);
    sentinels[1..].iter().for_each(Sentinel::suspend);
    register(&registry, HOUR).await.unwrap();
    sentinels[1..].iter().for_each(Sentinel::resume);
    register(&registry, HOUR).await.unwrap();
    assert_eq!(counted(&server), 3);
}

#[tokio::test]
async fn the_sentinel_that_has_won_with_a_higher_epoch_causes_no_further_vote() {
    let [server, unrelated] = [(); 2].map(|()| RedisServer::start());
    let [mut winner] = sentinels(&server, 5);
    let others = sentinels::<2>(&unrelated, 0);
    let registry = unconnected(&Sentinel::url_of(&[&winner, &others[0], &others[1]]));
    let register_without = async |silent: &[&Sentinel]| {
        silent.iter().copied().for_each(Sentinel::suspend);
        register(&registry, HOUR).await.unwrap();
        silent.iter().copied().for_each(Sentinel::resume);
    };
    for _ in 0..2 {
        register_without(&others.each_ref()).await;
        register_without(&[&winner]).await;
    }
    winner.kill();
    register_without(&[]).await;
    winner.restart();
    // With this interval, the link is tried again after the pause.
    let interval = Duration::from_millis(500);
    for _ in 0..4 {
        tokio::time::sleep(interval).await;
        register(&registry, interval).await.unwrap();
    }
    assert_eq!((counted(&server), counted(&unrelated)), (9, 0));
}

#[tokio::test]
async fn a_vote_waits_for_a_slow_sentinel_whose_higher_epoch_has_failed_a_request() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let [slow] = sentinels(&new, 1);
    let proxy = FaultProxy::start(slow.port());
    proxy.delay_new(Duration::from_millis(500));
    let others = sentinels::<2>(&old, 0);
    let url = url_of(&others).replace("//", &format!("//127.0.0.1:{},", proxy.port()));
    let registry = unconnected(&url);
    let requests = async {
        while counted(&new) == 0 {
            _ = register(&registry, HOUR).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(HOUR / 60, requests).await.expect("the registry must move");
}

#[tokio::test]
async fn a_frozen_sentinel_with_a_higher_epoch_does_not_delay_every_vote() {
    let [server, unrelated] = [(); 2].map(|()| RedisServer::start());
    let [frozen] = sentinels(&unrelated, 5);
    let others = sentinels::<2>(&server, 0);
    let locator = Locator::new(&Sentinel::url_of(&[&frozen, &others[0], &others[1]])).unwrap();
    others.iter().for_each(Sentinel::suspend);
    register(&RedisRegistry::from_locator(locator.clone()), HOUR).await.unwrap();
    others.iter().for_each(Sentinel::resume);
    frozen.suspend();

    // A vote that waits for the frozen sentinel takes two seconds.
    let config =
        AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let quick_vote = async {
        loop {
            let start = Instant::now();
            locator.server(&config).await.unwrap();
            if start.elapsed() < Duration::from_secs(1) {
                break;
            }
        }
    };
    tokio::time::timeout(HOUR / 60, quick_vote).await.expect("some vote must be quick");
}

#[tokio::test]
async fn a_connection_stays_where_it_is_while_only_a_wrong_sentinel_is_alive() {
    let [server, unrelated] = [(); 2].map(|()| RedisServer::start());
    let mut sentinels = sentinels::<3>(&server, 0);
    let registry = unconnected(&url_of(&sentinels));
    register(&registry, HOUR).await.unwrap();

    sentinels.iter_mut().for_each(Sentinel::kill);
    announce(&mut sentinels[..1], &unrelated, 0);
    for _ in 0..3 {
        register(&registry, HOUR).await.unwrap();
    }
    assert_eq!((counted(&server), counted(&unrelated)), (4, 0));
}

#[tokio::test]
async fn a_connection_that_the_primary_has_closed_is_replaced_before_the_next_request() {
    let server = RedisServer::start();
    let sentinels = sentinels::<1>(&server, 0);
    let registry = unconnected(&url_of(&sentinels));
    register(&registry, HOUR).await.unwrap();

    server.command::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]);
    // Each timer takes a turn of the event loop, in which the connection's task can notice.
    for _ in 0..20 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    register(&registry, HOUR).await.unwrap();
}
