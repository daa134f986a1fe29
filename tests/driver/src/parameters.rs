//! The pause in a change of parameters to pairs, as the guide to pairs states it.

use std::ops::RangeInclusive;
use std::time::Duration;

use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{join, pairs, partitions, pass};
use n_and_i_tokio::{Config, Peers};
use tokio::time::Instant;

use crate::spawn::spawn_boxed;

fn start<S>(server: &Server, config: Config<S>) -> Peers<S> {
    let link = server.link();
    link.enable_hand_offs();
    join(link, config)
}

/// Replaces a worker by one with pairs, and returns the seconds in which neither has a lease. The
/// new worker starts, and the old one stops, at these phases of an interval.
async fn measure_pause<S: 'static>(old: Config<S>, start_phase: f64, stop_phase: f64) -> f64 {
    let server = Server::new();
    let mut old = start(&server, old);
    let handle = old.handle();
    let ended = spawn_boxed(async move {
        let mut changed_at = Instant::now();
        let mut had_lease = false;
        while let Some(change) = old.next().await {
            if had_lease {
                changed_at = Instant::now();
            }
            had_lease = change.lease().is_some();
        }
        changed_at
    });
    pass(60.0 + start_phase).await;
    let mut new = start(&server, pairs("feeds"));
    pass(20.0 + stop_phase).await;
    handle.shutdown();
    while new.next().await.unwrap().lease().is_none() {}
    ended.await.unwrap().elapsed().as_secs_f64()
}

async fn check_pause<S: Clone + 'static>(old: Config<S>, seconds: RangeInclusive<f64>) {
    const PHASES: [f64; 6] = [0.1, 1.0, 2.0, 3.0, 4.0, 4.9];
    for (start_phase, stop_phase) in
        PHASES.into_iter().flat_map(|start| PHASES.map(|stop| (start, stop)))
    {
        let pause = measure_pause(old.clone(), start_phase, stop_phase).await;
        assert!(seconds.contains(&pause), "{pause} s at the phases {start_phase} and {stop_phase}");
    }
}

#[tokio::test(start_paused = true)]
async fn switching_from_partitions_to_pairs_pauses_work_for_the_documented_time() {
    // Redis keeps an empty lease table for one interval longer than the store in memory does.
    const REDIS_ADDS: f64 = 5.0;
    check_pause(partitions(4), 35.0 - REDIS_ADDS..=45.0 - REDIS_ADDS).await;
}

#[tokio::test(start_paused = true)]
async fn changing_the_interval_of_a_pairs_group_pauses_work_for_the_documented_time() {
    let old = Config::new("feeds", Duration::from_millis(5_001)).unwrap();
    check_pause(old, 25.0..=40.0).await;
}
