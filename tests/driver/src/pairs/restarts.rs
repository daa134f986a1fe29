//! A group's only worker exits before its replacement starts, as under `systemctl restart`.

use n_and_i_test_support::paused::{pairs, partitions, pass};
use n_and_i_tokio::{Config, MemoryRegistry, Registry, TestRegistry};
use tokio::time::{Duration, Instant};

/// Returns a registry whose worker has just stopped gracefully, after this many intervals.
async fn stop_after<S>(intervals: f64, config: &Config<S>) -> TestRegistry
where
    MemoryRegistry: Registry<S>,
{
    let registry = TestRegistry::new();
    let mut peers = registry.discover(config.clone()).unwrap();
    pass(intervals * config.group().interval().as_secs_f64()).await;
    peers.handle().shutdown();
    while peers.next().await.is_some() {}
    registry
}

async fn seconds_to_first_lease<S>(registry: &TestRegistry, config: Config<S>) -> f64
where
    MemoryRegistry: Registry<S>,
{
    let start = Instant::now();
    let mut peers = registry.discover(config).unwrap();
    while peers.next().await.unwrap().lease().is_none() {}
    start.elapsed().as_secs_f64()
}

fn with_interval(millis: u64) -> Config {
    Config::new("feeds", Duration::from_millis(millis)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_restart_waits_for_the_documented_time() {
    for (config, seconds) in [
        (with_interval(500), 1.0..=1.0),
        (pairs("feeds"), 8.0..=13.0),
        (with_interval(20_000), 31.0..=51.0),
    ] {
        for phase in 0..20 {
            let registry = stop_after(5.0 + f64::from(phase) / 20.0, &config).await;
            pass(1.0).await;
            let wait = seconds_to_first_lease(&registry, config.clone()).await;
            assert!(seconds.contains(&wait.round()), "{wait} s at phase {phase}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn with_partitions_a_restart_within_three_intervals_does_not_wait() {
    let registry = stop_after(5.0, &partitions(4)).await;
    pass(14.9).await;
    assert!(seconds_to_first_lease(&registry, partitions(4)).await < 0.1);
}
