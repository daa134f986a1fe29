//! A graceful shutdown that is requested more than once.

use std::convert::Infallible;
use std::time::Duration;

use n_and_i_tokio::{Config, Handle, TestRegistry};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::fixtures::spawn::spawn_boxed;

/// Returns how many of four partitions a successor has five seconds after `stop`. Each job takes a
/// second.
async fn handed_over(stop: impl FnOnce(&Handle, oneshot::Sender<()>)) -> usize {
    let (registry, config) = (TestRegistry::new(), Config::partitioned("feeds", 4).unwrap());
    let (signal, signalled) = oneshot::channel();
    let peers = registry.discover(config.clone()).unwrap();
    let peers = peers.with_graceful_shutdown(async { _ = signalled.await });
    let handle = peers.handle();
    spawn_boxed(peers.run_each(async |partition| {
        while partition.is_live() {
            sleep(Duration::from_secs(1)).await;
        }
        Ok::<_, Infallible>(())
    }));
    sleep(Duration::from_secs(30)).await;
    let successor = registry.discover(config).unwrap();
    sleep(Duration::from_millis(500)).await;
    stop(&handle, signal);
    sleep(Duration::from_secs(5)).await;
    successor.handle().status().partitions.len()
}

#[tokio::test(start_paused = true)]
async fn shutdown_can_be_repeated_and_combined_with_a_signal() {
    let repeated = |handle: &Handle, signal: oneshot::Sender<()>| {
        handle.shutdown();
        handle.shutdown();
        signal.send(()).unwrap();
    };
    assert_eq!(handed_over(repeated).await, 4);
}

#[tokio::test(start_paused = true)]
async fn one_stop_beside_a_signal_is_not_forced() {
    let both = |handle: &Handle, signal: oneshot::Sender<()>| {
        signal.send(()).unwrap();
        let handle = handle.clone();
        tokio::spawn(async move {
            sleep(Duration::from_millis(1)).await;
            handle.stop();
        });
    };
    assert_eq!(handed_over(both).await, 4);
}

#[tokio::test(start_paused = true)]
async fn a_second_stop_is_forced_and_a_shutdown_does_not_undo_that() {
    let forced = |handle: &Handle, _signal| {
        handle.stop();
        handle.stop();
        handle.shutdown();
    };
    assert_eq!(handed_over(forced).await, 0);
}
