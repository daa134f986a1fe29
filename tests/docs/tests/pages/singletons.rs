//! The mistakes that the guide to singletons warns of have the effects that it describes.

use std::assert_matches;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join;
use n_and_i::{Config, Lease, MemoryRegistry};
use n_and_i_test_support::paused::{pairs, pass};
use n_and_i_test_support::{Log, Process, command_for, eventually, quick_pairs};
use n_and_i_tokio::{TestRegistry, discover, shutdown_signal};
use rustix::process::Signal;
use tokio::time::timeout;
use tracing::subscriber::set_default;

const TENANTS: i64 = 10;
const MINUTE: Duration = Duration::from_mins(1);

/// Runs two kinds of work in groups with these names, and returns how many tenants each serves.
async fn tenants_served(names: [&str; 2]) -> [usize; 2] {
    let registry = TestRegistry::new();
    let served = [(); 2].map(|()| RefCell::new(BTreeSet::new()));
    let [first, second] = [0, 1].map(|kind| {
        let served = &served[kind];
        registry.discover(pairs(names[kind])).unwrap().run(async move |lease| {
            served.borrow_mut().extend((0..TENANTS).filter(|&tenant| lease.owns(tenant)));
            idle(lease).await
        })
    });
    assert_matches!(timeout(MINUTE, join(first, second)).await, Err(_));
    served.map(|tenants| tenants.into_inner().len())
}

async fn idle(lease: Lease) -> Result<(), Infallible> {
    lease.ended().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn two_kinds_of_work_each_get_half_of_the_tenants_unless_their_groups_have_two_names() {
    assert_eq!(tenants_served(["webhooks", "webhooks"]).await, [5, 5]);
    assert_eq!(tenants_served(["webhooks", "invoices"]).await, [10, 10]);
}

/// Returns how many copies of a singleton's loop run after a minute.
async fn copies_of_loop(is_spawned: bool) -> usize {
    // Each copy holds a clone.
    let counter = Arc::new(());
    let config = Config::singleton("report", Duration::from_secs(5)).unwrap();
    let peers = TestRegistry::new().discover(config).unwrap();
    let work = peers.run_singleton(async |_| {
        let copy = counter.clone();
        // Like a scheduler, this loop knows nothing of the lease.
        let report_loop = async move {
            pending::<()>().await;
            drop(copy);
        };
        if is_spawned {
            tokio::spawn(report_loop);
        } else {
            report_loop.await;
        }
        Ok::<_, Infallible>(())
    });
    tokio::select! {
        result = work => panic!("the worker has ended with {result:?}"),
        copies = async {
            pass(60.0).await;
            Arc::strong_count(&counter) - 1
        } => copies,
    }
}

#[tokio::test(start_paused = true)]
async fn a_singleton_that_spawns_its_loop_and_returns_runs_many_copies() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    assert_eq!(copies_of_loop(false).await, 1);
    assert_matches!(copies_of_loop(true).await, 3..);
    assert_eq!(log.take_warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_spawned_loop_that_checks_its_lease_does_no_work_and_causes_a_warning() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let config = Config::singleton("report", Duration::from_secs(5)).unwrap();
    let peers = TestRegistry::new().discover(config).unwrap();
    let spawned = RefCell::new(Vec::new());
    let work = peers.run_singleton(async |lease| {
        spawned.borrow_mut().push(tokio::spawn(async move { lease.is_live() }));
        Ok::<_, Infallible>(())
    });
    assert_matches!(timeout(MINUTE, work).await, Err(_));
    assert_matches!(spawned.take().remove(0).await, Ok(false));
    assert_eq!(log.count("work returns at once"), 1);
}

#[tokio::test(start_paused = true)]
async fn an_error_restarts_the_singleton_but_an_error_in_the_other_group_cancels_it() {
    let registry = TestRegistry::new();
    let hooks = registry.discover(pairs("webhooks")).unwrap().run(async |_| {
        pass(60.0).await;
        Err("a webhook failed")
    });
    let steps = RefCell::new(Vec::new());
    let config = Config::singleton("report", Duration::from_secs(5)).unwrap();
    let report = registry.discover(config).unwrap().run_singleton(async |lease| {
        if steps.borrow().is_empty() {
            steps.borrow_mut().push("failed");
            return Err("the report failed");
        }
        steps.borrow_mut().push("restarted");
        lease.ended().await;
        steps.borrow_mut().push("finished");
        Ok(())
    });
    assert_matches!(tokio::try_join!(hooks, report), Err("a webhook failed"));
    assert_eq!(steps.take(), ["failed", "restarted"]);
}

/// Runs two groups, of which only the first stops on a signal.
#[tokio::main(flavor = "current_thread")]
async fn service_with_a_forgotten_shutdown() {
    let [stopping, forgotten] =
        ["first", "second"].map(|name| discover(MemoryRegistry::new(), quick_pairs(name)).unwrap());
    let stopping = stopping.with_graceful_shutdown(shutdown_signal()).run(async |lease| {
        println!("the first group works");
        idle(lease).await
    });
    let forgotten = forgotten.run(async |lease| {
        while lease.is_live() {
            println!("the second group works");
            lease.pause(Duration::from_millis(100)).await;
        }
        Ok::<_, Infallible>(())
    });
    let stopping = stopping.inspect(|_| println!("the first group has stopped"));
    tokio::try_join!(stopping, forgotten).unwrap();
}

#[test]
fn a_group_without_a_graceful_shutdown_outlives_the_sigterm_that_another_group_takes() {
    let service = Process::start(&mut command_for(service_with_a_forgotten_shutdown));
    eventually("the first group works", || service.says("the first group works").then_some(()));
    service.signal(Signal::TERM);
    eventually("the second group works after the first has stopped", || {
        let output = service.lines().concat();
        let (_, later) = output.split_once("the first group has stopped")?;
        later.contains("the second group works").then_some(())
    });
}
