//! A group whose workers join, drain and leave, while requests arrive at every tick.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{join_all, select};
use n_and_i::{
    Config, Handle, MemoryRegistry, Partition, Partitions, Peers, Registry, ServerTime, ShardError,
    discover,
};
use shuttle::future::{JoinHandle, spawn_local as spawn};

use crate::clock::{Clock, TICK, ends_within, now, ticks, up_to};
use crate::scheduler::{one_in, preempt};
use crate::search::expect;

/// The number of keys, and of partitions. Key `k` is in partition `k`.
pub const KEYS: i32 = 6;

/// What the checks know about one key.
#[derive(Default)]
pub struct Facts {
    /// The worker of each running job.
    jobs: Vec<u32>,
    /// The tick at which the key was last served.
    pub served_at: u32,
    /// For each worker, whether its latest task on the key is still live.
    tasks: BTreeMap<u32, Rc<dyn Fn() -> bool>>,
    /// The fencing token of the latest partition task.
    token: i64,
    /// The greatest value that a call has returned.
    pub seen: u64,
    pub saved: u64,
    /// The values that updates have returned.
    pub written: BTreeSet<u64>,
    /// How many loads of the key's partition have begun.
    pub loads: u32,
}

thread_local!(static FACTS: RefCell<BTreeMap<i32, Facts>> = RefCell::default());

/// `access` must not call the library, where a switch would leave the facts borrowed.
pub fn facts<T>(key: i32, access: impl FnOnce(&mut Facts) -> T) -> T {
    FACTS.with_borrow_mut(|all| access(all.entry(key).or_default()))
}

pub fn pairs() -> Config {
    Config::new("group", 20 * TICK).unwrap().with_standby(Duration::ZERO)
}

pub fn partitions() -> Config<Partitions> {
    pairs().with_partitions(KEYS).unwrap()
}

/// Runs a group through twelve changes. `host` runs one worker until it has stopped.
pub async fn churn<S, F>(config: fn() -> Config<S>, host: impl Fn(u32, Peers<S>) -> F)
where
    MemoryRegistry: Registry<S>,
    S: 'static,
    F: Future<Output = ()> + 'static,
{
    FACTS.take();
    let registry = MemoryRegistry::with_clock(server_time);
    let mut running = Vec::new();
    let mut stopping = Vec::new();
    for worker in 0..12 {
        if running.len() < fastrand::usize(2..5) {
            let (peers, driver) = discover(registry.clone(), Clock, config());
            spawn(driver);
            running.push(Member { handle: peers.handle(), host: spawn(host(worker, peers)) });
        } else if one_in(4) {
            // A worker with pairs refuses to drain, and so does the last member.
            running[0].handle.drain().ok();
            up_to(12).await;
            running[0].handle.resume();
        } else {
            let member = running.swap_remove(fastrand::usize(..running.len()));
            stopping.push(spawn(member.shut_down()));
        }
        up_to(if worker == 0 { 100 } else { 24 }).await;
    }
    ticks(120).await;
    for key in 0..KEYS {
        expect(facts(key, |facts| now() - facts.served_at < 60), "all keys are served");
    }
    stopping.extend(running.into_iter().map(|member| spawn(member.shut_down())));
    join_all(stopping).await;
    // Shuttle's locks work only inside its run, so drop the tasks' handles here.
    for key in 0..KEYS {
        drop(facts(key, |facts| std::mem::take(&mut facts.tasks)));
    }
    ticks(100).await;
}

pub fn server_time() -> ServerTime {
    let since_epoch = Duration::from_secs(1 << 30) + TICK * now();
    ServerTime::from_micros(since_epoch.as_micros().try_into().unwrap())
}

struct Member {
    handle: Handle,
    host: JoinHandle<()>,
}

impl Member {
    async fn shut_down(self) {
        let began = now();
        self.handle.shutdown();
        self.host.await.unwrap();
        expect(now() - began < 100, "a shutdown is prompt");
    }
}

/// Works on a key for a moment, and checks that no other worker does.
pub async fn job(worker: u32, key: i32) {
    facts(key, |facts| {
        expect(facts.jobs.iter().all(|other| *other == worker), "one owner");
        facts.jobs.push(worker);
        facts.served_at = now();
    });
    preempt();
    up_to(1).await;
    facts(key, |facts| facts.jobs.pop());
}

/// Starts two requests on one key at every tick, each on its own thread, until `work` ends.
pub async fn with_requests<F>(work: impl Future, request: impl FnOnce(i32) -> F + Clone)
where
    F: Future<Output = ()> + 'static,
{
    let requests = pin!(async {
        loop {
            let key = fastrand::i32(0..KEYS);
            for _ in 0..2 {
                let request = request.clone()(key);
                spawn(async { expect(ends_within(60, request).await, "a request is prompt") });
            }
            ticks(1).await;
        }
    });
    select(pin!(work), requests).await;
}

/// Like `run_each`. Every other worker spawns its tasks, as `n_and_i_tokio::tasks::spawned` does.
pub async fn run_each<W, F>(worker: u32, peers: Peers<Partitions>, work: W)
where
    W: FnOnce(Partition) -> F + Clone + 'static,
    F: Future<Output = Result<(), ShardError>> + 'static,
{
    let ran = spawn(peers.run_each(async move |partition: Partition| {
        let key = partition.number();
        let token = partition.token();
        let previous = facts(key, |facts| std::mem::replace(&mut facts.token, token));
        expect(previous < token, "a task starts only with a new grant");
        let clone = partition.clone();
        record_task(worker, key, move || clone.is_live());
        if worker.is_multiple_of(2) {
            return work(partition).await;
        }
        let supervisor = partition.supervisor();
        let supervised = async move { supervisor.run(pin!(work(partition))).await };
        match spawn(supervised).await {
            Ok(Some(result)) => result,
            _ => pending().await,
        }
    }));
    expect(ran.await.unwrap().is_ok(), "the work succeeds");
}

/// Records the start of a task, for [`if_retained`].
pub fn record_task(worker: u32, key: i32, is_live: impl Fn() -> bool + 'static) {
    drop(facts(key, |facts| facts.tasks.insert(worker, Rc::new(is_live))));
}

/// Checks that `call` returns true, if the key's task is live from before it until a tick after it.
pub async fn if_retained(
    worker: u32,
    key: i32,
    name: &'static str,
    call: impl Future<Output = bool>,
) {
    let task = facts(key, |facts| facts.tasks.get(&worker).cloned());
    let is_owner = call.await;
    ticks(1).await;
    if task.is_some_and(|is_live| is_live()) {
        expect(is_owner, name);
    }
}
