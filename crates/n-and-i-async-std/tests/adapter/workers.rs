//! Workers on async-std's executor, which all tests of this file share.

use std::time::Duration;

use async_std::task;
use n_and_i::{Config, MemoryRegistry, Peers, Registry};
use n_and_i_async_std::discover;
use n_and_i_test_support::Members;
use n_and_i_test_support::any_runtime::AnyRuntime;

struct AsyncStd;

impl AnyRuntime for AsyncStd {
    fn discover<R: Registry<S>, S>(registry: R, config: Config<S>) -> Peers<S> {
        discover(registry, config)
    }

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        drop(task::spawn(task));
    }
}

n_and_i_test_support::any_runtime!(AsyncStd);

#[test]
#[ignore = "long run in real time"]
fn hundreds_of_workers_share_the_executor() {
    const WORKERS: i64 = 200;
    let registry = MemoryRegistry::new();
    let config = Config::new("many", Duration::from_millis(1500)).unwrap();
    let mut members = Members::new();
    for _ in 0..WORKERS {
        let (_, consumer) = members.join(discover(registry.clone(), config.clone()));
        drop(task::spawn(consumer));
    }
    assert!(members.settled().iter().all(|lease| lease.n() == WORKERS));
    members.check();
}

#[test]
fn workers_and_a_gateway_find_the_owners() {
    let registry = MemoryRegistry::new();
    let gateway = |config| n_and_i_async_std::routing::gateway(registry.clone(), config);
    n_and_i_test_support::check_routing(
        |_, config| discover(registry.clone(), config),
        gateway,
        || {},
    );
}

#[test]
#[ignore = "long run in real time"]
fn partitions_follow_load_drains_and_failures() {
    let registry = MemoryRegistry::new();
    n_and_i_test_support::check_placement(|_, config| discover(registry.clone(), config), || {});
}
