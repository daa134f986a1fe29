//! The wakers of the guide's first rule get a loop through a backlog, and let no wake-ups pile up.

use std::cell::Cell;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::{Context, Wake, Waker};
use std::thread;
use std::time::Duration;

use n_and_i::MemoryRegistry;
use n_and_i_smol::{BoxError, Config, JobOptions, discover_on};
use n_and_i_test_support::eventually;
use smol::{Async, Executor};

include!("wake_ups/snippet.rs");

const BACKLOG: u32 = 4000;

/// Calls a function for each wake-up.
struct WakeBy<F>(F);

impl<F: Fn()> Wake for WakeBy<F> {
    fn wake(self: Arc<Self>) {
        self.0();
    }
}

fn waker(wake: impl Fn() + Send + Sync + 'static) -> Waker {
    Waker::from(Arc::new(WakeBy(wake)))
}

/// Runs the example's loop until its worker has done the backlog, and calls `wait` between two
/// polls. The loop has a thread of its own, so that a deadlock fails the test.
fn work_off_the_backlog(waker: Waker, mut wait: impl FnMut() + Send + 'static) {
    let event_loop = thread::spawn(move || {
        let executor = Executor::new();
        let mut worker = pin!(executor.run(work(&executor)));
        while worker.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            wait();
        }
    });
    eventually("the backlog is done", || event_loop.is_finished().then_some(()));
    event_loop.join().unwrap();
}

async fn work(executor: &Executor<'_>) {
    let config = Config::new("backlog", Duration::from_millis(500)).unwrap();
    let options = JobOptions::new(8, Duration::from_mins(1)).unwrap();
    let peers = discover_on(executor, MemoryRegistry::new(), config);
    let handle = peers.handle();
    let done = Cell::new(0);
    let load = async |_| Ok::<_, BoxError>((done.get()..BACKLOG).map(|id| (id, ())).collect());
    let job = async |_, ()| {
        smol::future::yield_now().await;
        done.set(done.get() + 1);
        if done.get() == BACKLOG {
            handle.shutdown();
        }
        Ok::<_, BoxError>(())
    };
    let work = peers.run(async |lease| {
        lease.run_jobs(&options, load, job).await;
        Ok::<_, BoxError>(())
    });
    work.await.unwrap();
    assert!(done.get() >= BACKLOG);
}

#[test]
#[ignore = "waits for a lease in real time"]
fn the_waker_of_the_example_does_not_block_its_loop() {
    let (sender, events) = mpsc::sync_channel(1);
    work_off_the_backlog(Waker::from(Arc::new(LoopWaker(sender))), move || events.recv().unwrap());
}

#[test]
fn the_example_has_the_tested_waker_and_channel() {
    let example = include_str!("../../../examples/pairs-event-loop.rs");
    assert!(example.contains(include_str!("wake_ups/snippet.rs")));
    assert!(example.contains("let (sender, events) = mpsc::sync_channel(1);"));
}

#[test]
#[ignore = "waits for a lease in real time"]
fn a_non_blocking_pipe_that_is_emptied_before_each_poll_does_not_block_the_loop() {
    // `Async` makes both ends non-blocking.
    let (writer, reader) = Async::<UnixStream>::pair().unwrap();
    // Start with a full pipe, as after a burst of wake-ups.
    while writer.get_ref().write(&[0]).is_ok() {}
    work_off_the_backlog(waker(move || _ = writer.get_ref().write(&[0])), move || {
        smol::block_on(reader.readable()).unwrap();
        let emptied = reader.get_ref().read_to_end(&mut Vec::new());
        assert_eq!(emptied.unwrap_err().kind(), ErrorKind::WouldBlock);
    });
}

#[test]
#[ignore = "waits for a lease in real time"]
fn a_waker_that_posts_only_after_try_send_has_one_event_in_the_queue() {
    let (sender, wake_ups) = mpsc::sync_channel(1);
    let (post, events) = mpsc::channel();
    let wake = move || {
        if sender.try_send(()).is_ok() {
            _ = post.send(());
        }
    };
    work_off_the_backlog(waker(wake), move || {
        events.recv().unwrap();
        assert_eq!(events.try_iter().count(), 0, "no further event must be queued");
        wake_ups.try_recv().unwrap();
    });
}
