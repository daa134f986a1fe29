//! Loops with synchronous jobs, which await only `pause`, or nothing.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_tokio::tasks::{TaskSource, spawned};
use n_and_i_tokio::{Partitions, Peers};

use crate::fixtures::counter::Counter;
use crate::fixtures::spawn::spawn_boxed;
use crate::run::cancellation::removed_task;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Loop {
    Run,
    Each,
    Spawned,
    Singleton,
    Tasks,
    RemovedTask,
}

const LOOPS: [Loop; 5] = [Loop::Run, Loop::Each, Loop::Spawned, Loop::Singleton, Loop::Tasks];

#[derive(Clone, Default)]
struct Counts {
    starts: Counter,
    /// Jobs that began after the lease had ended.
    draining: Counter,
    /// Jobs that began after the drain deadline.
    late: Counter,
}

/// Takes 2 ms without yielding.
async fn blocking_job() {
    let mut advance = pin!(tokio::time::advance(SECOND / 500));
    _ = poll_fn(|cx| Poll::Ready(advance.as_mut().poll(cx))).await;
}

fn two_tasks() -> TaskSource<i32> {
    TaskSource::new(async |_| io::Result::Ok([(0, ()), (1, ())]))
}

/// Runs work that ignores the end of its lease, for as long as `scenario` takes.
async fn only_pause(
    main_loop: Loop,
    peers: Peers<Partitions>,
    at_most: Duration,
    scenario: impl Future,
) -> Counts {
    let counts = Counts::default();
    let Counts { starts, draining, late } = counts.clone();
    // `Lease`, `Partition` and `Task` share no trait.
    macro_rules! work {
        () => {
            async move |lease| {
                starts.add(true);
                // Bounded, so that a loop that cannot be cancelled fails the test instead of
                // hanging it.
                while late.add(!lease.may_finish()) < 100 {
                    draining.add(!lease.is_live());
                    blocking_job().await;
                    lease.pause(at_most).await;
                }
                io::Result::Ok(())
            }
        };
    }
    let worker = match main_loop {
        Loop::Run => spawn_boxed(peers.run(work!())),
        Loop::Each => spawn_boxed(peers.run_each(work!())),
        Loop::Spawned => spawn_boxed(peers.run_each(spawned(work!()))),
        Loop::Singleton => spawn_boxed(peers.run_singleton(work!())),
        Loop::Tasks => spawn_boxed(peers.run_tasks(two_tasks(), work!())),
        Loop::RemovedTask => spawn_boxed(peers.run_tasks(removed_task(), work!())),
    };
    scenario.await;
    worker.abort();
    counts
}

#[tokio::test(start_paused = true)]
async fn work_is_cancelled_at_its_drain_deadline_in_an_outage() {
    for main_loop in LOOPS {
        let link = Server::new().link();
        let outage = async {
            pass(20.0).await;
            link.cut_for(30.0).await;
        };
        let counts = only_pause(main_loop, join(link.clone(), partitions(1)), SECOND, outage).await;
        assert!(counts.draining.get() > 0, "{main_loop:?}");
        assert_eq!(counts.late.get(), 0, "{main_loop:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_removed_task_is_cancelled_at_its_drain_deadline() {
    let peers = join(Server::new().link(), partitions(1).with_time_to_finish(SECOND));
    let counts = only_pause(Loop::RemovedTask, peers, SECOND, pass(60.0)).await;
    assert!(counts.draining.get() > 0);
    assert_eq!(counts.late.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_awaits_only_a_zero_pause_does_not_starve_lease_renewal() {
    for main_loop in LOOPS {
        let peers = join(Server::new().link(), partitions(1));
        let counts = only_pause(main_loop, peers, Duration::ZERO, pass(25.0)).await;
        assert!(counts.starts.get() > 0, "{main_loop:?}");
        assert_eq!(counts.draining.get(), 0, "{main_loop:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_draining_partition_does_not_restart_the_others() {
    for main_loop in [Loop::Each, Loop::Spawned, Loop::Tasks] {
        let (server, config) = (Server::new(), partitions(2).with_time_to_finish(10 * SECOND));
        let rebalance = async {
            pass(20.0).await;
            let _second = join(server.link(), partitions(2));
            pass(60.0).await;
        };
        let counts = only_pause(main_loop, join(server.link(), config), SECOND, rebalance).await;
        assert!(counts.draining.get() > 0, "{main_loop:?}");
        assert_eq!((counts.starts.get(), counts.late.get()), (2, 0), "{main_loop:?}");
    }
}

/// Such a loop blocks the driver, so only the clock can end it.
#[tokio::test(start_paused = true)]
async fn a_loop_that_never_yields_starts_no_job_after_its_lease() {
    let counts = Counts::default();
    macro_rules! work {
        () => {{
            let Counts { starts, draining, .. } = counts.clone();
            async move |lease| {
                starts.add(true);
                while lease.is_live() && draining.add(lease.remaining().is_zero()) == 0 {
                    blocking_job().await;
                }
                io::Result::Ok(())
            }
        }};
    }
    let peers = || join(Server::new().link(), partitions(1));
    _ = tokio::time::timeout(20 * SECOND, peers().run_each(work!())).await;
    let partition_starts = counts.starts.get();
    _ = tokio::time::timeout(20 * SECOND, peers().run_tasks(two_tasks(), work!())).await;
    assert!(0 < partition_starts && partition_starts < counts.starts.get());
    assert_eq!(counts.draining.get(), 0);
}
