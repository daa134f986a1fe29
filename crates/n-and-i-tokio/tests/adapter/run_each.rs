//! Work on partitions as programs run it: in tasks that are spawned, and on several threads.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i_test_support::eventually_async;
use n_and_i_tokio::tasks::spawned;
use n_and_i_tokio::{Config, MemoryRegistry, Partitions, Peers, discover};

const INTERVAL: Duration = Duration::from_millis(400);

fn peers(registry: &MemoryRegistry, partitions: i32) -> Peers<Partitions> {
    let config = Config::new("many", INTERVAL).unwrap().with_partitions(partitions).unwrap();
    discover(registry.clone(), config).unwrap()
}

/// Counts the running partition tasks.
#[derive(Clone, Default)]
struct Running(Arc<AtomicUsize>);

impl Running {
    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    async fn reach(&self, count: usize) {
        let is_reached = || (self.count() == count).then_some(());
        eventually_async(&format!("{count} tasks run"), is_reached).await;
    }
}

struct Guard(Running);

impl Drop for Guard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

fn begin(running: &Running) -> Guard {
    running.0.fetch_add(1, Ordering::Relaxed);
    Guard(running.clone())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_thousand_partition_tasks_run_on_several_threads_and_end_with_the_loop() {
    let (running, threads) = (Running::default(), Arc::new(Mutex::new(BTreeSet::new())));
    let peers = peers(&MemoryRegistry::new(), 1_000);
    let (count, seen) = (running.clone(), Arc::clone(&threads));
    let worker = tokio::spawn(peers.run_each(spawned(async move |partition| {
        let _running = begin(&count);
        while partition.is_live() {
            seen.lock().unwrap().insert(format!("{:?}", std::thread::current().id()));
            partition.pause(INTERVAL).await;
        }
        Ok::<_, std::io::Error>(())
    })));
    running.reach(1_000).await;
    let are_spread = || (threads.lock().unwrap().len() > 1).then_some(());
    eventually_async("the tasks run on several threads", are_spread).await;
    worker.abort();
    running.reach(0).await;
}

/// Whatever the work borrows or owns.
#[tokio::test]
async fn run_and_run_each_can_be_spawned_with_closures_that_capture_variables() {
    let (registry, running) = (MemoryRegistry::new(), Running::default());
    let shown: &'static str = "borrowed";
    let (owned, count) = (String::from("owned"), running.clone());
    let each = peers(&registry, 2);
    let handle = each.handle();
    let worker = tokio::spawn(async move {
        each.run_each(async move |partition| {
            let _running = begin(&count);
            assert_eq!((shown, owned.as_str()), ("borrowed", "owned"));
            partition.ended().await;
            Ok::<_, std::io::Error>(())
        })
        .await
    });
    running.reach(2).await;
    handle.stop();
    worker.await.unwrap().unwrap();
    // `run` keeps one closure, which may mutate its captures. The compiler wants such a future as
    // it is.
    let peers = peers(&registry, 2);
    let handle = peers.handle();
    let worker = tokio::spawn(peers.run(async move |lease| {
        assert!(!lease.partitions().is_empty() && shown == "borrowed");
        handle.stop();
        Ok::<_, std::io::Error>(())
    }));
    worker.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_spawned_partition_task_restarts_after_a_panic_while_the_other_keeps_running() {
    let (running, panics) = (Running::default(), Running::default());
    let peers = peers(&MemoryRegistry::new(), 2);
    let (handle, good, bad) = (peers.handle(), running.clone(), panics.clone());
    let worker = tokio::spawn(peers.run_each(spawned(async move |partition| {
        if partition.number() == 0 {
            std::mem::forget(begin(&bad));
            panic!("a bug in somebody's work, as this test wants it");
        }
        let _running = begin(&good);
        partition.ended().await;
        Ok::<_, std::io::Error>(())
    })));
    // It is started again, and the other goes on.
    eventually_async("the task panics again", || (panics.count() >= 2).then_some(())).await;
    running.reach(1).await;
    handle.stop();
    worker.await.unwrap().unwrap();
}
