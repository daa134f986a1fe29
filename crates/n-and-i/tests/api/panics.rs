//! What is left of a worker after its registry, its clock or its log has panicked.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use futures_lite::StreamExt;
use futures_lite::future::block_on;
use n_and_i::{Instant, Reason, Runtime, discover};
use n_and_i_test_support::manual::{Driver, INTERVAL, Loop, Time, partitioned, start, start_with};
use n_and_i_test_support::{Fault, Log, Server};

/// The manual clock, which panics at every reading while it is broken.
#[derive(Default)]
struct Breakable {
    time: Time,
    is_broken: AtomicBool,
}

impl Runtime for Breakable {
    fn now(&self) -> Instant {
        assert!(!self.is_broken.load(Ordering::SeqCst), "a bug in a clock, as this test wants it");
        self.time.now()
    }

    async fn sleep(&self, duration: Duration) {
        self.time.sleep(duration).await;
    }
}

/// Returns a worker with running partition tasks, whose clock has just broken.
fn worker_with_broken_clock() -> (Arc<Breakable>, Loop) {
    let clock = Arc::new(Breakable::default());
    let registry = Server::on(clock.time.clone()).link();
    let (peers, driver) = discover(registry, Arc::clone(&clock), partitioned());
    let handle = peers.handle();
    let run = peers.run_each(async |partition| {
        partition.ended().await;
        Ok(())
    });
    let mut worker = Loop::new(Driver::of(&clock.time, driver), handle, run);
    clock.time.pass(4 * INTERVAL, || worker.poll());
    assert_eq!(worker.handle.status().partitions.len(), 4);
    clock.is_broken.store(true, Ordering::SeqCst);
    (clock, worker)
}

/// Destructors read the clock too, and a panic that leaves one of them during unwinding would abort
/// this process.
#[test]
fn a_clock_that_keeps_panicking_does_not_abort_the_process() {
    let (clock, mut worker) = worker_with_broken_clock();
    let mut driver = worker.driver.take().unwrap();
    catch_unwind(AssertUnwindSafe(|| driver.run(INTERVAL))).expect_err("the driver panics");
    clock.is_broken.store(false, Ordering::SeqCst);
    let panic = catch_unwind(AssertUnwindSafe(|| worker.run.poll())).expect_err("so does the loop");
    assert_eq!(panic.downcast_ref(), Some(&"the driver of this worker panicked"));

    // The loop may also be the first to read the clock. It then drops its tasks while it unwinds.
    let (clock, worker) = worker_with_broken_clock();
    let run = AssertUnwindSafe(|| clock.time.pass(2 * INTERVAL, || worker.run.poll()));
    catch_unwind(run).expect_err("the loop panics");
    clock.is_broken.store(false, Ordering::SeqCst);
}

#[test]
fn a_loop_over_next_ends_after_a_shutdown_and_panics_after_a_panic() {
    for panics in [false, true] {
        let (time, registry, mut driver, mut peers) = start();
        assert!(!peers.has_panicked());
        if panics {
            registry.plan([Fault::Panic]);
        } else {
            peers.stop();
        }
        time.advance(10 * INTERVAL);
        let outcome = catch_unwind(AssertUnwindSafe(|| driver.poll()));
        assert_eq!(outcome.is_err(), panics);

        let read_to_end = async { while peers.next().await.is_some() {} };
        let read = catch_unwind(AssertUnwindSafe(|| block_on(read_to_end)));
        assert_eq!(read.is_err(), panics);
        assert_eq!(peers.has_panicked(), panics);
    }
}

#[test]
fn next_delivers_the_end_of_the_lease_before_it_panics() {
    let (_time, registry, mut driver, mut peers) = start();
    driver.run(3 * INTERVAL);
    assert!(block_on(peers.next()).unwrap().lease().is_some());
    registry.plan([Fault::Panic]);
    catch_unwind(AssertUnwindSafe(|| driver.run(2 * INTERVAL))).expect_err("the driver panics");

    assert_eq!(block_on(peers.next()).unwrap().reason(), Some(Reason::Stopped));
    let read = catch_unwind(AssertUnwindSafe(|| block_on(StreamExt::next(&mut peers))));
    assert_eq!(read.unwrap_err().downcast_ref(), Some(&"the driver of this worker panicked"));
}

#[test]
fn a_panic_in_a_request_for_partitions_is_not_a_clean_stop() {
    let (_time, registry, mut driver, peers) = start_with(partitioned());
    driver.run(3 * INTERVAL);
    assert!(!peers.has_panicked());
    registry.plan([Fault::PanicLate(INTERVAL / 100)]);
    catch_unwind(AssertUnwindSafe(|| driver.run(2 * INTERVAL))).expect_err("the driver panics");
    assert!(peers.has_panicked());
}

#[test]
fn the_stream_ends_even_if_the_tracing_subscriber_panics_during_shutdown() {
    let (time, _registry, mut driver, mut peers) = start();
    let _logging = tracing::subscriber::set_default(Log::panicking_at("discover stopped"));
    peers.stop();
    time.advance(10 * INTERVAL);
    catch_unwind(AssertUnwindSafe(|| driver.poll())).expect_err("the log panics");

    let cx = &mut Context::from_waker(Waker::noop());
    assert!(pin!(peers.handle().after_stop(Duration::ZERO)).poll(cx).is_ready());
    let read_to_end = async { while peers.next().await.is_some() {} };
    assert!(pin!(read_to_end).poll(cx).is_ready());
}

#[test]
fn the_after_stop_delay_also_starts_at_a_driver_panic() {
    let (time, registry, mut driver, peers) = start();
    time.advance(10 * INTERVAL);
    registry.plan([Fault::Panic]);
    catch_unwind(AssertUnwindSafe(|| driver.poll())).expect_err("the driver panics");

    let mut after_stop = pin!(peers.handle().after_stop(Duration::from_secs(5)));
    let cx = &mut Context::from_waker(Waker::noop());
    time.advance(Duration::from_secs(4));
    assert!(after_stop.as_mut().poll(cx).is_pending());
    time.advance(Duration::from_secs(1));
    assert!(after_stop.as_mut().poll(cx).is_ready());
}
