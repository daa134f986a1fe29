//! Workers on smol's global executor, which all tests of this file share.

use n_and_i::{Config, MemoryRegistry, Peers, Registry};
use n_and_i_smol::discover;
use n_and_i_test_support::any_runtime::AnyRuntime;
use smol::stream::StreamExt;

use crate::support::{config, lease};

struct Global;

impl AnyRuntime for Global {
    fn discover<R: Registry<S>, S>(registry: R, config: Config<S>) -> Peers<S> {
        discover(registry, config)
    }

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        smol::spawn(task).detach();
    }
}

n_and_i_test_support::any_runtime!(Global);

#[test]
fn a_signal_stops_the_worker() {
    smol::block_on(async {
        let (stop, stopped) = smol::channel::bounded::<()>(1);
        let mut peers = discover(MemoryRegistry::new(), config())
            .with_graceful_shutdown(std::future::pending())
            .with_graceful_shutdown(async move {
                let _ = stopped.recv().await;
            });
        lease(&mut peers).await;
        stop.close();
        while peers.next().await.is_some() {}
    });
}

#[test]
fn peers_works_with_stream_combinators() {
    let peers = discover(MemoryRegistry::new(), config());
    let lease = smol::block_on(peers.filter_map(|change| change.lease()).next());
    assert!(lease.is_some());
}

#[test]
fn the_consumer_may_live_on_any_executor() {
    let mut peers = discover(MemoryRegistry::new(), config());
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
    runtime.block_on(lease(&mut peers));
}

#[test]
fn workers_and_a_gateway_find_the_owners() {
    let registry = MemoryRegistry::new();
    let gateway = |config| n_and_i_smol::routing::gateway(registry.clone(), config);
    n_and_i_test_support::check_routing(
        |_, config| discover(registry.clone(), config),
        gateway,
        || {},
    );
}

#[test]
#[ignore = "long run in real time"]
fn partitions_are_reassigned_on_uneven_load_drains_and_failures() {
    let registry = MemoryRegistry::new();
    n_and_i_test_support::check_placement(|_, config| discover(registry.clone(), config), || {});
}
