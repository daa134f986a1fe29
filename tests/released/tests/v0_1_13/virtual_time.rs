//! The manual's test of a worker with pairs.

use std::collections::BTreeSet;
use std::sync::mpsc::{Sender, channel};
use std::{io, time::Duration};

use n_and_i_tokio::{Config, Peers, TestRegistry};
use tokio::time::sleep;

/// The code under test: polls each of its feeds once a second.
async fn poll_feeds(peers: Peers, polled: Sender<i64>) -> io::Result<()> {
    let work = peers.run(async move |lease| {
        while lease.is_live() {
            for feed in (0..100).filter(|feed| feed % lease.n() == lease.i()) {
                polled.send(feed).map_err(io::Error::other)?;
            }
            lease.pause(Duration::from_secs(1)).await;
        }
        Ok(())
    });
    work.await
}

#[tokio::test(start_paused = true)]
async fn each_feed_has_one_poller() -> Result<(), Box<dyn std::error::Error>> {
    let registry = TestRegistry::new();
    let config = Config::new("feed-reader", Duration::from_secs(5))?;
    let start = || {
        let peers = registry.discover(config.clone()).unwrap();
        let (sender, polled) = channel();
        (peers.handle(), tokio::spawn(poll_feeds(peers, sender)), polled)
    };
    let (handle_a, task_a, polled_a) = start();
    let (handle_b, _, polled_b) = start();
    let take_polls = || [&polled_a, &polled_b].map(|polled| BTreeSet::from_iter(polled.try_iter()));

    // Once the group has settled, exactly one worker polls each feed.
    sleep(Duration::from_secs(30)).await;
    take_polls();
    sleep(Duration::from_secs(5)).await;
    let [a, b] = take_polls();
    assert!(!a.is_empty() && !b.is_empty() && a.is_disjoint(&b));
    assert_eq!(a.len() + b.len(), 100);

    // After A shuts down, B polls every feed.
    handle_a.shutdown();
    task_a.await??;
    sleep(Duration::from_secs(30)).await;
    let [_, b] = take_polls();
    assert_eq!(b.len(), 100);
    assert_eq!([handle_a.caught_panic(), handle_b.caught_panic()], [None, None]);
    Ok(())
}
