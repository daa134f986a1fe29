//! `Shards` under a race between two threads, which the runtime's hooks make repeatable.

use std::cell::{Cell, RefCell};
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

use futures_lite::future::block_on;
use n_and_i::{Instant, Runtime, ShardError, Shards, discover};
use n_and_i_test_support::manual::{Driver, INTERVAL, Loop, Time, config};
use n_and_i_test_support::{Log, Server};

thread_local! {
    /// If set, this thread's next reading of the clock is reported here, and then takes a while.
    static SLOW_READING: Cell<Option<Sender<()>>> = const { Cell::new(None) };
    /// What happens when this thread next drops a sleep.
    static ON_DROP: RefCell<Option<Box<dyn FnOnce()>>> = const { RefCell::new(None) };
}

/// The manual clock, with the two hooks above.
struct Hooked(Time);

impl Runtime for Hooked {
    fn now(&self) -> Instant {
        if let Some(started) = SLOW_READING.take() {
            started.send(()).unwrap();
            thread::sleep(Duration::from_millis(100));
        }
        self.0.now()
    }

    async fn sleep(&self, duration: Duration) {
        let _hook = DropHook;
        self.0.sleep(duration).await;
    }
}

struct DropHook;

impl Drop for DropHook {
    fn drop(&mut self) {
        if let Some(hook) = ON_DROP.take() {
            hook();
        }
    }
}

#[test]
fn a_request_refused_during_shutdown_causes_no_false_guards_expired_log() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let time = Time::default();
    let registry = Server::on(time.clone()).link();
    let config = config().with_partitions(1).unwrap();
    let (peers, driver) = discover(registry, Hooked(time.clone()), config);
    let shards = Shards::new(peers.handle());
    let served = shards.clone();
    let run = peers.run_each(async move |partition| {
        served.serve_without_save(&partition, ()).await.map_err(|_| "not served")
    });
    let mut worker = Loop::new(Driver::of(&time, driver), shards.handle().clone(), run);
    time.pass(4 * INTERVAL, || worker.poll());

    let guard = block_on(shards.local("key")).unwrap();
    worker.handle.shutdown();
    time.pass(INTERVAL / 2, || worker.poll());
    block_on(guard.revoked());
    drop(guard);

    // The task finds no guard left, and drops its timer. Before it seals the state, another
    // thread's request gets as far as checking the lease.
    let (request_sender, request) = channel();
    ON_DROP.set(Some(Box::new(move || {
        let (started, has_started) = channel();
        let thread = thread::spawn(move || {
            SLOW_READING.set(Some(started));
            block_on(shards.local("key")).map(drop)
        });
        has_started.recv().unwrap();
        request_sender.send(thread).unwrap();
    })));
    worker.run.poll();
    let refused = request.try_recv().expect("the task has dropped a timer").join().unwrap();
    assert!(matches!(refused, Err(ShardError::NotOwner { .. })), "{refused:?}");
    assert_eq!(log.find("guards expired"), None);
}
