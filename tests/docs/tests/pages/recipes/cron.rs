//! With the recipe for cron schedulers, only the owner runs a tick. A timer is the scheduler.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures_lite::future::zip;
use n_and_i_test_support::paused::{discover, join, partitions, pass};
use n_and_i_test_support::{Link, Server};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep_until};

include!("cron/snippet.rs");

/// The replicas of one service, whose job is due once a second.
#[derive(Clone)]
struct Cluster {
    server: Server,
    began: Instant,
    /// The second and the replica of each run of the job.
    runs: Rc<RefCell<Vec<(u64, &'static str)>>>,
}

struct Replica {
    link: Link,
    is_frozen: Rc<Cell<bool>>,
}

impl Cluster {
    fn start_replica(&self, name: &'static str) -> Replica {
        let replica = Replica { link: self.server.link(), is_frozen: Rc::default() };
        let (peers, driver) = discover(replica.link.clone(), partitions(1));
        let cluster = self.clone();
        let process = async move {
            let tick = Notify::new();
            let scheduler = cluster.every_second(|| tick.notify_waiters());
            let job = async || {
                cluster.runs.borrow_mut().push((cluster.second(), name));
                Ok(())
            };
            // After a freeze, the overdue tick comes before the driver has noticed anything.
            zip(scheduler, zip(run_on(&tick, peers, &job), driver)).await
        };
        spawn_local(unless_frozen(process, Rc::clone(&replica.is_frozen)));
        replica
    }

    fn second(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    async fn every_second(&self, action: impl Fn()) {
        loop {
            sleep_until(self.began + Duration::from_secs(self.second() + 1)).await;
            action();
        }
    }

    /// Asserts that `owner` alone runs the next ten ticks, and that no tick has ever run twice.
    async fn assert_owner(&self, owner: &str) {
        let first = self.second() + 1;
        pass(10.0).await;
        let runs = self.runs.borrow();
        assert!(runs.is_sorted_by(|earlier, later| earlier.0 < later.0), "{runs:?}");
        let expected: Vec<_> = (first..first + 10).map(|second| (second, owner)).collect();
        assert!(runs.ends_with(&expected), "{runs:?}");
    }
}

/// Runs `process`, but does not poll it while it is frozen.
async fn unless_frozen(process: impl Future, is_frozen: Rc<Cell<bool>>) {
    let mut process = pin!(process);
    loop {
        let until_frozen = poll_fn(|cx| {
            if is_frozen.get() { Poll::Ready(()) } else { process.as_mut().poll(cx).map(drop) }
        });
        until_frozen.await;
        assert!(is_frozen.get(), "the process has ended");
        while is_frozen.get() {
            pass(0.1).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_runs_a_tick_through_a_join_an_outage_and_a_freeze() {
    let scenario = async {
        let cluster = Cluster { server: Server::new(), began: Instant::now(), runs: Rc::default() };
        let first = cluster.start_replica("first");
        // Act between two ticks.
        pass(15.5).await;
        cluster.assert_owner("first").await;

        let second = cluster.start_replica("second");
        cluster.assert_owner("first").await;
        cluster.assert_owner("first").await;

        first.link.cut();
        pass(15.0).await;
        cluster.assert_owner("second").await;
        first.link.restore();
        cluster.assert_owner("second").await;

        second.is_frozen.set(true);
        pass(15.0).await;
        second.is_frozen.set(false);
        cluster.assert_owner("first").await;
    };
    LocalSet::new().run_until(scenario).await;
}

#[tokio::test(start_paused = true)]
async fn a_spawned_recipe_skips_the_ticks_during_its_job() {
    let peers = join(Server::new().link(), partitions(1));
    let tick = Arc::new(Notify::new());
    let runs = Arc::new(AtomicU32::new(0));
    tokio::spawn({
        let tick = Arc::clone(&tick);
        let runs = Arc::clone(&runs);
        async move { run_on(&tick, peers, &|| slow_job(&runs)).await }
    });
    pass(15.0).await;
    for _ in 0..9 {
        tick.notify_waiters();
        pass(1.0).await;
    }
    assert_eq!(runs.load(Ordering::Relaxed), 3);
}

async fn slow_job(runs: &AtomicU32) -> Result<(), BoxError> {
    runs.fetch_add(1, Ordering::Relaxed);
    pass(2.5).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_frequent_job_that_fails_every_third_run_misses_most_ticks() {
    let peers = join(Server::new().link(), partitions(1));
    let (tick, runs) = (Notify::new(), Cell::new(0));
    let job = async || {
        runs.set(runs.get() + 1);
        if runs.get() % 3 == 0 { Err("the receiver is busy".into()) } else { Ok(()) }
    };
    let scheduler = async {
        pass(15.0).await;
        for _ in 0..100 {
            tick.notify_waiters();
            pass(5.0).await;
        }
    };
    tokio::select! {
        result = run_on(&tick, peers, &job) => panic!("the worker has ended: {result:?}"),
        () = scheduler => assert!((20..50).contains(&runs.get()), "{runs:?} runs"),
    }
}
