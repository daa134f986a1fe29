//! Where a worker may run, and what happens where it may not.

use std::sync::LazyLock;
use std::time::Duration;

use n_and_i::Registry;
use n_and_i_test_support::any_runtime::AnyRuntime;
use n_and_i_tokio::leases::Reason;
use n_and_i_tokio::{Config, Handle, MemoryRegistry, NoRuntime, Peers, Tokio, discover};
use tokio::runtime::{self, Builder, Runtime};

/// Entered to join, and left to itself from then on.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

struct Entered;

impl AnyRuntime for Entered {
    fn discover<R: Registry<S>, S>(registry: R, config: Config<S>) -> Peers<S> {
        let _entered = RUNTIME.enter();
        discover(registry, config).unwrap()
    }

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        drop(RUNTIME.spawn(task));
    }
}

n_and_i_test_support::any_runtime!(Entered);

fn config() -> Config {
    Config::new("runtimes", Duration::from_millis(100)).unwrap()
}

#[test]
fn discover_outside_a_runtime_returns_an_error_that_names_the_fix() {
    let error = discover(MemoryRegistry::new(), config()).unwrap_err();
    assert_eq!(error, NoRuntime);
    assert!(error.to_string().contains("Runtime::enter"), "{error}");
}

#[test]
#[should_panic(expected = "time")]
fn discover_panics_without_a_time_driver() {
    let runtime = Builder::new_current_thread().build().unwrap();
    runtime.block_on(async { drop(discover(MemoryRegistry::new(), config())) });
}

#[tokio::test]
async fn each_worker_spawns_exactly_one_tokio_task() {
    let registry = MemoryRegistry::new();
    let discover = |_| discover(registry.clone(), config()).unwrap();
    let mut workers: Vec<Peers> = (0..10).map(discover).collect();
    for peers in &mut workers {
        // Whatever its driver does, it has begun to.
        assert!(peers.next().await.is_some());
    }
    assert_eq!(runtime::Handle::current().metrics().num_alive_tasks(), workers.len());
}

#[test]
fn a_runtime_shutdown_ends_the_lease_and_the_stream_cleanly() {
    for owning in [true, false] {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        let (mut peers, lease) = runtime.block_on(async {
            let mut peers = discover(MemoryRegistry::new(), config()).unwrap();
            let mut lease = None;
            while owning && lease.is_none() {
                lease = peers.next().await.unwrap().lease();
            }
            (peers, lease)
        });
        drop(runtime);
        assert!(!lease.is_some_and(|lease| lease.is_live()));
        futures_lite::future::block_on(async {
            if owning {
                assert_eq!(peers.next().await.unwrap().reason(), Some(Reason::Stopped));
            }
            assert!(peers.next().await.is_none());
        });
    }
}

#[test]
fn a_loop_outside_the_runtime_stops_cleanly_if_the_user_has_spawned_the_driver() {
    // The long drain timeout keeps the ended lease open, so that `next` has to set a timer for it.
    let config = Config::new("runtimes", Duration::from_secs(2)).unwrap();
    let config = config.with_partitions(4).unwrap().with_time_to_finish(Duration::from_secs(600));
    let (mut peers, driver) = n_and_i::discover(MemoryRegistry::new(), Tokio::new(), config);
    drop(RUNTIME.spawn(driver));
    futures_lite::future::block_on(async {
        let mut kept = None;
        while kept.is_none() {
            kept = peers.next().await.unwrap().lease();
        }
        peers.stop();
        while peers.next().await.unwrap().lease().is_some() {}
        drop(futures_lite::future::poll_once(peers.next()).await);
        drop(kept);
        while peers.next().await.is_some() {}
    });
    assert!(!peers.has_panicked());
}

#[test]
fn peers_works_with_stream_combinators() {
    use futures_lite::StreamExt;
    // Use one thread, so that the worker joins only after the first check.
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let mut peers = discover(MemoryRegistry::new(), config()).unwrap();
        let first = StreamExt::next(&mut peers).await.unwrap();
        assert_eq!(first.reason(), Some(Reason::Starting));
        assert!(peers.any(|change| change.lease().is_some()).await);
    });
}

#[test]
fn a_shutdown_future_that_calls_stop_when_dropped_does_not_deadlock() {
    struct StopsWhenDropped(Handle);
    impl Drop for StopsWhenDropped {
        fn drop(&mut self) {
            self.0.stop();
        }
    }

    let (done, finished) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        let peers = runtime.block_on(async {
            let peers = discover(MemoryRegistry::new(), config()).unwrap();
            let guard = StopsWhenDropped(peers.handle());
            peers.with_graceful_shutdown(async move {
                std::future::pending::<()>().await;
                drop(guard);
            })
        });
        // Ends the driver, which was never polled, and with it the signal.
        drop(runtime);
        drop(peers);
        done.send(()).unwrap();
    });
    finished.recv_timeout(Duration::from_secs(60)).expect("no deadlock");
}
