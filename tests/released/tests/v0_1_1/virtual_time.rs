//! A user's own test with `TestRegistry`, as the guide of `e2be5b0` shows it.

use std::collections::BTreeSet;
use std::sync::mpsc::{Sender, channel};
use std::{io, time::Duration};

use n_and_i_tokio::{Config, Partitions, Peers, TestRegistry};
use tokio::time::sleep;

/// The code under test: polls each of its devices once a second.
async fn poll_devices(peers: Peers<Partitions>, polled: Sender<i32>) -> io::Result<()> {
    let work = peers.run_each(async move |partition| {
        while partition.is_live() {
            for device in (0..100).filter(|&device| partition.owns(device)) {
                polled.send(device).map_err(io::Error::other)?;
            }
            partition.pause(Duration::from_secs(1)).await;
        }
        Ok(())
    });
    work.await
}

#[tokio::test(start_paused = true)]
async fn each_device_is_polled_by_one_worker() -> Result<(), Box<dyn std::error::Error>> {
    let (registry, config) = (TestRegistry::new(), Config::partitioned("device-poller", 11)?);
    let start = || {
        let peers = registry.discover(config.clone()).unwrap();
        let (sender, polled) = channel();
        (peers.handle(), tokio::spawn(poll_devices(peers, sender)), polled)
    };
    let (handle_a, task_a, polled_a) = start();
    let (_, _, polled_b) = start();
    let take_polls = || [&polled_a, &polled_b].map(|polled| BTreeSet::from_iter(polled.try_iter()));

    // Once the group has settled, exactly one worker polls each device.
    sleep(Duration::from_secs(30)).await;
    take_polls();
    sleep(Duration::from_secs(5)).await;
    let [a, b] = take_polls();
    assert!(!a.is_empty() && !b.is_empty() && a.is_disjoint(&b));
    assert_eq!(a.len() + b.len(), 100);

    // After A shuts down, B polls every device.
    handle_a.shutdown();
    task_a.await??;
    sleep(Duration::from_secs(30)).await;
    let [_, b] = take_polls();
    assert_eq!(b.len(), 100);
    Ok(())
}
