//! The wait that `inspect` names for a change of parameters, beside the wait of real workers.

use std::time::Duration;

use n_and_i::{Config, Peers, Terms};
use n_and_i_test_support::paused::{join, pass};
use n_and_i_test_support::{Link, Server};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::inspect::takeover::longest_wait_seconds;

/// Starts a worker. The task ends when the worker first owns something, and leaves it running.
fn start(link: Link, terms: Terms) -> JoinHandle<()> {
    async fn until_owner<S: 'static>(mut peers: Peers<S>) {
        while peers.next().await.unwrap().lease().is_none() {}
        tokio::spawn(async move { while peers.next().await.is_some() {} });
    }
    link.enable_hand_offs();
    let config = Config::new("x", Duration::from_millis(terms.interval_millis())).unwrap();
    match terms.partitions() {
        Some(count) => {
            tokio::spawn(until_owner(join(link, config.with_partitions(count).unwrap())))
        }
        None => tokio::spawn(until_owner(join(link, config))),
    }
}

/// Returns the seconds until the `new` worker owns something, from its start or from the crash of
/// the `old` worker, whichever is later. It starts `delay` old intervals after that crash, or
/// before it if `delay` is negative.
async fn measure_wait(old: Terms, new: Terms, delay: f64) -> f64 {
    let server = Server::new();
    let old_link = server.link();
    start(old_link.clone(), old).await.unwrap();
    let seconds = Duration::from_millis(old.interval_millis()).as_secs_f64() * delay.abs();
    let successor = if delay < 0.0 {
        let successor = start(server.link(), new);
        pass(seconds).await;
        old_link.cut();
        successor
    } else {
        old_link.cut();
        pass(seconds).await;
        start(server.link(), new)
    };
    let began = Instant::now();
    successor.await.unwrap();
    began.elapsed().as_secs_f64()
}

/// Checks each change of the interval, in seconds, between all kinds of sharing.
fn assert_estimates_are_close(changes: &[(u64, u64)]) {
    let terms = |seconds, partitions| Terms::new(Duration::from_secs(seconds), partitions);
    for &(old_seconds, new_seconds) in changes {
        for (old, new) in [(None, None), (None, Some(4)), (Some(4), None), (Some(4), Some(4))] {
            let (old, new) = (terms(old_seconds, old), terms(new_seconds, new));
            let waits = [-3.8, -3.5, -3.2, 0.0, 0.5, 1.2, 2.5, 4.2, 5.5].map(|delay| {
                let mut runtime = tokio::runtime::Builder::new_current_thread();
                let runtime = runtime.enable_time().start_paused(true).build().unwrap();
                runtime.block_on(measure_wait(old, new, delay))
            });
            let longest = waits.into_iter().fold(0.0, f64::max);
            let named = Duration::from_secs(longest_wait_seconds(old, new)).as_secs_f64();
            let is_close = longest <= named && named <= 3.0 * longest;
            assert!(is_close, "from {old} to {new}: {named} s, {waits:?}");
        }
    }
}

#[test]
fn the_estimated_wait_after_a_config_change_is_one_to_three_times_the_real_wait() {
    assert_estimates_are_close(&[(6, 5), (5, 15), (5, 20)]);
}

#[test]
#[ignore = "long run in virtual time"]
fn the_estimated_wait_is_as_close_if_the_intervals_differ_widely() {
    assert_estimates_are_close(&[(300, 5), (5, 60)]);
}
