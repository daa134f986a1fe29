//! Workers on executors of one's own.

use std::sync::mpsc;
use std::time::Duration;

use n_and_i::{MemoryRegistry, Peers, Reason, boot_time};
use n_and_i_smol::{Smol, discover_on};
use n_and_i_test_support::{Members, eventually};
use smol::{Executor, LocalExecutor, block_on};

use crate::support::{Pool, config, lease};

#[test]
fn any_number_of_threads_runs_a_group() {
    for threads in [1, 2, 4] {
        let pool = Pool::start(threads);
        let (registry, config) = (MemoryRegistry::new(), config());
        let mut members = Members::new();
        for _ in 0..4 {
            let peers = discover_on(&pool.executor, registry.clone(), config.clone());
            let (_, consumer) = members.join(peers);
            pool.executor.spawn(consumer).detach();
        }
        members.settled();
        members.leave(2);
        members.settled();
        members.check();
    }
}

#[test]
#[ignore = "long run in real time"]
fn hundreds_of_workers_share_one_thread() {
    const WORKERS: i64 = 200;
    let pool = Pool::start(1);
    let registry = MemoryRegistry::new();
    let config = n_and_i::Config::new("many", Duration::from_millis(1500)).unwrap();
    let mut members = Members::new();
    for _ in 0..WORKERS {
        let peers = discover_on(&pool.executor, registry.clone(), config.clone());
        let (_, consumer) = members.join(peers);
        pool.executor.spawn(consumer).detach();
    }
    assert!(members.settled().iter().all(|lease| lease.n() == WORKERS));
    members.check();
}

#[test]
fn dropping_the_executor_ends_the_lease_and_the_stream_cleanly() {
    for owning in [true, false] {
        let executor = Executor::new();
        let mut peers = discover_on(&executor, MemoryRegistry::new(), config());
        let held = owning.then(|| block_on(executor.run(lease(&mut peers))));
        drop(executor);
        assert!(!held.is_some_and(|held| held.is_live()));
        block_on(async {
            let mut last = None;
            while let Some(change) = peers.next().await {
                last = Some(change);
            }
            let reason = last.and_then(|change| change.reason());
            assert_eq!(reason, owning.then_some(Reason::Stopped));
        });
    }
}

#[test]
fn a_worker_on_a_stalled_executor_loses_its_lease_and_recovers_when_the_executor_runs() {
    let executor = Executor::new();
    let mut peers = discover_on(&executor, MemoryRegistry::new(), config());
    let held = block_on(executor.run(lease(&mut peers)));
    eventually("the lease ends", || (!held.is_live()).then_some(()));
    // Miss a whole interval. A worker that resumes sooner can own again in its first poll, and that
    // change replaces the unread expiry.
    std::thread::sleep(2 * config().group().interval());
    block_on(executor.run(async {
        let next = peers.next().await.expect("the worker goes on");
        assert_eq!(next.reason(), Some(Reason::Expired));
        assert!(lease(&mut peers).await.token() > held.token());
    }));
}

#[test]
fn a_local_executor_runs_the_driver_that_it_is_given() {
    let executor = LocalExecutor::new();
    let (mut peers, driver) = n_and_i::discover(MemoryRegistry::new(), Smol::new(), config());
    executor.spawn(driver).detach();
    block_on(executor.run(lease(&mut peers)));
}

#[test]
fn a_worker_runs_on_an_executor_with_borrowing_tasks() {
    let registry = MemoryRegistry::new();
    let workers = 2;
    let executor = Executor::new();
    executor.spawn(async { assert_eq!(workers, 2) }).detach();
    let mut peers = discover_on(&executor, registry, config());
    block_on(executor.run(lease(&mut peers)));
}

#[test]
fn a_consumer_that_blocks_its_thread_does_not_stall_other_workers_on_the_executor() {
    let pool = Pool::start(2);
    let (registry, config) = (MemoryRegistry::new(), config());
    let mut members = Members::new();
    let (other, consumer) =
        members.join(discover_on(&pool.executor, registry.clone(), config.clone()));
    pool.executor.spawn(consumer).detach();
    let (tell, told) = mpsc::channel();
    let (release, released) = mpsc::channel::<()>();
    let mut peers = discover_on(&pool.executor, registry, config.clone());
    let blocking = pool.executor.spawn(async move {
        tell.send(lease(&mut peers).await).unwrap();
        // Until the test is done.
        released.recv().unwrap();
        peers
    });
    let blocked = told.recv().unwrap();
    let token = blocked.token();
    // Both drivers go on, so the other worker goes on sharing with the one that is blocked.
    let late = boot_time().saturating_add(blocked.remaining() + 5 * config.group().interval());
    eventually("the other worker goes on", || {
        members.lease(other).filter(|lease| boot_time() > late && lease.n() == 2)
    });
    release.send(()).unwrap();
    let mut peers: Peers = block_on(blocking);
    block_on(async {
        // Still held, or lost and regained meanwhile if the machine was busy.
        if !blocked.is_live() {
            assert!(lease(&mut peers).await.token() > token);
        }
    });
    members.check();
}
