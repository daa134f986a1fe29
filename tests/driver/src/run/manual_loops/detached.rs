//! Which ends of `run` warn, for the sake of programs that spawn it and never read its result.

use n_and_i_test_support::paused::{pairs, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::Lease;

use super::{join_with_hand_offs, read_to_end};
use crate::fixtures::spawn::spawn_boxed;

const ENDED: &str = "work ended the worker";

async fn fail_in_drain<S>(lease: Lease<S>) -> Result<(), &'static str> {
    lease.ended().await;
    Err("cancelled")
}

#[tokio::test(start_paused = true)]
async fn work_that_ends_its_worker_warns_once() {
    for result in [Err("broken"), Ok(())] {
        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());
        let peers = join_with_hand_offs(&Server::new(), pairs("feeds"));
        spawn_boxed(peers.run(async move |_| result));
        pass(60.0).await;
        assert_eq!((log.count("discover stopped"), log.count(ENDED)), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_in_the_drain_of_a_rebalance_warns_once() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let server = Server::new();
    spawn_boxed(join_with_hand_offs(&server, partitions(4)).run(fail_in_drain));
    pass(60.0).await;
    assert_eq!(log.count(ENDED), 0);

    spawn_boxed(read_to_end(join_with_hand_offs(&server, partitions(4))));
    pass(60.0).await;
    assert_eq!((log.count("discover stopped"), log.count(ENDED)), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn an_error_during_a_shutdown_has_not_ended_the_worker() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let peers = join_with_hand_offs(&Server::new(), partitions(4));
    let running = peers.with_graceful_shutdown(pass(60.0)).run(fail_in_drain);
    assert_eq!(running.await, Err("cancelled"));
    pass(10.0).await;
    assert_eq!((log.count("shutdown was cut short"), log.count(ENDED)), (1, 0));
}

/// The ways to end `run` in which it returns no error.
#[derive(Clone, Copy, Debug)]
enum End {
    Shutdown,
    ForcedStop,
    Abort,
}

#[tokio::test(start_paused = true)]
async fn work_that_is_stopped_or_dropped_has_not_ended_the_worker() {
    for end in [End::Shutdown, End::ForcedStop, End::Abort] {
        // Work that drains for an hour is dropped at its deadline.
        for drain_seconds in [0.0, 3600.0] {
            let log = Log::default();
            let _logging = tracing::subscriber::set_default(log.clone());
            let peers = join_with_hand_offs(&Server::new(), partitions(4));
            let handle = peers.handle();
            let running = spawn_boxed(peers.run(async move |lease| {
                lease.ended().await;
                pass(drain_seconds).await;
                Ok::<_, &str>(())
            }));
            pass(60.0).await;
            match end {
                End::Shutdown => handle.stop(),
                End::ForcedStop => {
                    handle.stop();
                    handle.stop();
                }
                End::Abort => running.abort(),
            }
            pass(600.0).await;
            let counts = (log.count("discover stopped"), log.count(ENDED));
            assert_eq!(counts, (1, 0), "{end:?} with a drain of {drain_seconds} s");
        }
    }
}
