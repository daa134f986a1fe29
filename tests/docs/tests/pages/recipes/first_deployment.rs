//! The two procedures for a service's first release with n-and-i send no item twice, and neither do
//! their rollbacks. The old release is a model.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::{Config, Partition, Partitions};
use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{join, partitions, pass};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

const SHARDS: usize = 4;

/// What the replicas of all releases share.
struct Service {
    server: Server,
    /// The old release's lock.
    lock: tokio::sync::Mutex<()>,
    /// The flag that lets the new release begin.
    may_begin: AtomicBool,
    /// The next item of each shard.
    cursors: [AtomicU64; SHARDS],
    sent: Mutex<Vec<Sent>>,
}

struct Sent {
    shard: usize,
    item: u64,
    at: Instant,
}

#[derive(Clone, Copy)]
enum Release {
    /// The old release whose leader holds the lock.
    Lock,
    LockInSingleton,
    Singleton,
    /// The old release's replica for this shard.
    StaticShard(usize),
    /// The new release, which waits for the flag.
    Partitions,
}

struct Replica {
    signal: CancellationToken,
    process: JoinHandle<()>,
}

impl Replica {
    /// Sends the shutdown signal, and waits for the exit.
    async fn stop(self) {
        self.signal.cancel();
        self.process.await.unwrap();
    }
}

impl Service {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            server: Server::new(),
            lock: tokio::sync::Mutex::default(),
            may_begin: AtomicBool::new(false),
            cursors: Default::default(),
            sent: Mutex::default(),
        })
    }

    fn start(self: &Arc<Self>, release: Release) -> Replica {
        let signal = CancellationToken::new();
        let process = tokio::spawn(Arc::clone(self).run(release, signal.clone()));
        Replica { signal, process }
    }

    async fn run(self: Arc<Self>, release: Release, signal: CancellationToken) {
        let service = Arc::clone(&self);
        let is_running = || !signal.is_cancelled();
        let discover = |config: Config<Partitions>| {
            join(self.server.link(), config)
                .with_graceful_shutdown(signal.clone().cancelled_owned())
        };
        let send_while_live = async move |lease: Partition| {
            let shard = lease.number().try_into().unwrap();
            if let Release::LockInSingleton = release {
                service.lead(lease.ended(), || lease.is_live()).await;
            } else {
                service.send_while(shard, || lease.is_live()).await;
            }
            Ok::<_, Infallible>(())
        };
        match release {
            Release::Lock => self.lead(signal.cancelled(), is_running).await,
            Release::StaticShard(shard) => self.send_while(shard, is_running).await,
            Release::LockInSingleton | Release::Singleton => {
                let Ok(()) = discover(partitions(1)).run_singleton(send_while_live).await;
            }
            Release::Partitions => {
                let peers = discover(partitions(SHARDS.try_into().unwrap()));
                tokio::select! {
                    () = self.wait_for_flag() => {}
                    () = signal.cancelled() => return,
                }
                let Ok(()) = peers.run_each(send_while_live).await;
            }
        }
    }

    async fn wait_for_flag(&self) {
        while !self.may_begin.load(Ordering::Relaxed) {
            pass(0.1).await;
        }
    }

    /// Waits for the old lock until `ended`, and works on the first shard while it holds the lock.
    async fn lead(&self, ended: impl Future, may_work: impl Fn() -> bool) {
        tokio::select! {
            biased;
            _ = ended => {}
            _held = self.lock.lock() => self.send_while(0, may_work).await,
        }
    }

    /// Sends a shard's items. Two replicas that do this at once send the same ones.
    async fn send_while(&self, shard: usize, may_work: impl Fn() -> bool) {
        while may_work() {
            let item = self.cursors[shard].load(Ordering::Relaxed);
            pass(0.1).await;
            self.sent.lock().unwrap().push(Sent { shard, item, at: Instant::now() });
            self.cursors[shard].store(item + 1, Ordering::Relaxed);
        }
    }

    /// Replaces the replicas one by one. Each old one stays for ten seconds beside its successor.
    async fn roll_out(self: &Arc<Self>, replicas: &mut [Replica], release: Release) {
        for replica in replicas {
            let old = std::mem::replace(replica, self.start(release));
            pass(10.0).await;
            old.stop().await;
        }
        pass(20.0).await;
    }

    fn count_duplicates(&self) -> usize {
        let sent = self.sent.lock().unwrap();
        let distinct: BTreeSet<_> = sent.iter().map(|sent| (sent.shard, sent.item)).collect();
        sent.len() - distinct.len()
    }

    /// Returns the longest time without an item of this shard, from its first item until now.
    fn longest_pause(&self, shard: usize) -> Duration {
        let sent = self.sent.lock().unwrap();
        let mut times: Vec<_> =
            sent.iter().filter(|sent| sent.shard == shard).map(|sent| sent.at).collect();
        times.push(Instant::now());
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    }

    /// Asserts that no item was sent twice, and that no shard has waited as a new group does.
    #[track_caller]
    fn assert_smooth(&self, shards: usize) {
        assert_eq!(self.count_duplicates(), 0);
        for shard in 0..shards {
            let pause = self.longest_pause(shard);
            println!("shard {shard} has paused for {pause:?}");
            assert!(pause < Duration::from_secs(5));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_replaced_and_restored_through_a_release_that_still_takes_it() {
    let service = Service::new();
    let mut replicas = [(); 2].map(|()| service.start(Release::Lock));
    pass(5.0).await;
    let upgrade = [Release::LockInSingleton, Release::Singleton];
    let rollback = [Release::LockInSingleton, Release::Lock];
    for release in [upgrade, rollback].concat() {
        service.roll_out(&mut replicas, release).await;
        service.assert_smooth(1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_or_rollback_that_skips_that_release_sends_items_twice() {
    for (old, new) in [(Release::Lock, Release::Singleton), (Release::Singleton, Release::Lock)] {
        let service = Service::new();
        let mut replicas = [(); 2].map(|()| service.start(old));
        pass(15.0).await;
        service.roll_out(&mut replicas, new).await;
        assert!(service.count_duplicates() > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn static_shards_are_replaced_and_restored_with_a_flag() {
    let service = Service::new();
    let old = start_static_shards(&service);
    pass(5.0).await;
    let new = [(); 2].map(|()| service.start(Release::Partitions));
    pass(10.0).await;
    stop_all(old).await;
    service.may_begin.store(true, Ordering::Relaxed);
    pass(30.0).await;
    service.assert_smooth(SHARDS);

    stop_all(new).await;
    service.may_begin.store(false, Ordering::Relaxed);
    let _old = start_static_shards(&service);
    pass(30.0).await;
    service.assert_smooth(SHARDS);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_update_of_static_shards_without_the_flag_sends_items_twice() {
    let service = Service::new();
    let mut replicas = start_static_shards(&service);
    service.may_begin.store(true, Ordering::Relaxed);
    service.roll_out(&mut replicas, Release::Partitions).await;
    assert!(service.count_duplicates() > 0);
}

#[tokio::test(start_paused = true)]
async fn replicas_that_still_wait_for_the_flag_can_be_stopped() {
    let service = Service::new();
    let _old = start_static_shards(&service);
    let new = [(); 2].map(|()| service.start(Release::Partitions));
    pass(15.0).await;
    timeout(Duration::from_secs(1), stop_all(new)).await.unwrap();
    service.assert_smooth(SHARDS);
}

fn start_static_shards(service: &Arc<Service>) -> [Replica; SHARDS] {
    std::array::from_fn(|shard| service.start(Release::StaticShard(shard)))
}

/// Sends all replicas the shutdown signal, and waits until they have exited.
async fn stop_all<const N: usize>(replicas: [Replica; N]) {
    for replica in &replicas {
        replica.signal.cancel();
    }
    for replica in replicas {
        replica.stop().await;
    }
}
