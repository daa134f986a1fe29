//! What a rolling update of a large group that routes costs the store, and how long requests wait.
//!
//! `cargo bench -p n-and-i-performance --bench routing` takes about seven minutes, and needs a
//! `ulimit -n` of 4,096. With `-- redis` or `-- postgres` it measures only that store. `WORKERS`
//! sets the size of the group, and `PACE_MS` the time between two replacements.
//!
//! The workers share one process, but each has its own connections and keeps its own cache of
//! owners. A worker that loses a partition at once sends a request for it to another worker, which
//! routes it by a function call. The wait lasts from the revocation until an owner has served.
//!
//! For the manual's figures, the workers' process shares two cores with the store.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::env;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use n_and_i::{Config, Handle, LeaseStore, Owner};
use n_and_i_performance::cpu_seconds;
use n_and_i_postgres::PostgresRegistry;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{PostgresServer, RedisServer};
use sqlx::PgPool;
use tokio::time::{MissedTickBehavior, interval, sleep};

const INTERVAL: Duration = Duration::from_secs(5);
const PARTITIONS_PER_WORKER: usize = 4;
/// How many new workers run before the first old one stops.
const SURGE: usize = 10;

#[tokio::main]
async fn main() {
    let chosen = env::args().skip(1).find(|argument| !argument.starts_with("--"));
    let is_chosen = |store| chosen.as_deref().is_none_or(|chosen| chosen == store);
    println!(
        "| store | workers | update takes | stable | updating | requests | median wait | 99 % | longest |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    if is_chosen("redis") {
        let server = RedisServer::start();
        let connect = async || RedisRegistry::from_client(server.client());
        let info: String = server.command(&["INFO", "server"]);
        let pid = info.lines().find_map(|line| line.strip_prefix("process_id:")?.parse().ok());
        measure("Redis", pid.expect("a known field"), setting("WORKERS", 1_000), connect).await;
    }
    if is_chosen("postgres") {
        let workers = setting("WORKERS", 200);
        let server = PostgresServer::start_with(&[&format!("max_connections={}", 4 * workers)]);
        let pool = PgPool::connect_lazy(&server.url("postgres")).expect("a well-formed address");
        let connect = async || PostgresRegistry::connect(&pool).await.expect("the server is there");
        measure("PostgreSQL", server.pid(), workers, connect).await;
    }
}

fn setting(name: &str, default: usize) -> usize {
    env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

/// Starts a group, replaces each of its workers, and prints a row of the table.
async fn measure<R: LeaseStore>(
    store: &str,
    pid: u32,
    workers: usize,
    connect: impl AsyncFn() -> R,
) {
    let group = Group { partitions: PARTITIONS_PER_WORKER * workers, state: Arc::default() };
    for number in 0..workers {
        group.start(number, connect().await);
    }
    group.settle().await;
    for number in 0..workers {
        let handle = group.worker(number).expect("it runs");
        handle.refresh_owners().await.ok();
    }
    sleep(INTERVAL).await;
    let stable = percent_of_a_core(pid, sleep(2 * INTERVAL)).await;

    group.state().is_measuring = true;
    let began = Instant::now();
    let updating = percent_of_a_core(pid, replace_all(&group, workers, connect)).await;
    let took = began.elapsed();
    group.settle().await;

    let mut state = group.state();
    state.is_measuring = false;
    state.waits.sort_unstable();
    let requests = state.waits.len();
    let [median, most, longest] =
        [50, 99, 100].map(|rank| state.waits[(requests - 1) * rank / 100]);
    println!(
        "| {store} | {workers} | {took:.0?} | {stable:.0} % | {updating:.0} % | {requests} \
         | {median:.0?} | {most:.0?} | {longest:.0?} |"
    );
    state.workers.values().for_each(Handle::stop);
}

async fn replace_all<R: LeaseStore>(group: &Group, workers: usize, connect: impl AsyncFn() -> R) {
    let pace = setting("PACE_MS", 200).try_into().expect("a short time");
    let mut ticks = interval(Duration::from_millis(pace));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for step in 0..workers + SURGE {
        ticks.tick().await;
        if step < workers {
            let handle = group.start(workers + step, connect().await);
            tokio::spawn(async move { handle.refresh_owners().await.ok() });
        }
        if step >= SURGE {
            let old = group.state().workers.remove(&(step - SURGE));
            old.expect("it runs").stop();
        }
    }
}

async fn percent_of_a_core(pid: u32, during: impl Future<Output = ()>) -> f64 {
    let before = cpu_seconds(pid);
    let began = Instant::now();
    during.await;
    100.0 * (cpu_seconds(pid) - before) / began.elapsed().as_secs_f64()
}

#[derive(Clone)]
struct Group {
    partitions: usize,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The running workers by their numbers, which are also their addresses.
    workers: BTreeMap<usize, Handle>,
    is_measuring: bool,
    /// How many requests were sent, and how long each served one has waited.
    sent: usize,
    waits: Vec<Duration>,
}

impl Group {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nothing has panicked")
    }

    fn worker(&self, number: usize) -> Option<Handle> {
        self.state().workers.get(&number).cloned()
    }

    fn start(&self, number: usize, registry: impl LeaseStore) -> Handle {
        let config = Config::new("routing", INTERVAL).expect("a good name");
        let partitions = self.partitions.try_into().expect("a small number");
        let config = config.with_partitions(partitions).expect("not too many");
        let config = config.with_address(number.to_string()).expect("a valid address");
        let peers = n_and_i_tokio::discover(registry, config).expect("a runtime");
        let handle = peers.handle();
        self.state().workers.insert(number, handle.clone());
        let group = self.clone();
        tokio::spawn(peers.run_each(move |partition| {
            let group = group.clone();
            async move {
                partition.ended().await;
                let key = partition.number();
                tokio::spawn(group.send_request(key, Instant::now()));
                Ok::<_, Infallible>(())
            }
        }));
        handle
    }

    /// Waits until every worker has its share, and every request has been served.
    async fn settle(&self) {
        for _ in 0..24 {
            sleep(INTERVAL).await;
            let state = self.state();
            let has_share =
                |worker: &Handle| worker.status().partitions.len() == PARTITIONS_PER_WORKER;
            if state.workers.values().all(has_share) && state.sent == state.waits.len() {
                return;
            }
        }
        panic!("the group has not settled");
    }

    async fn send_request(self, key: i32, revoked_at: Instant) {
        let receiver = {
            let mut state = self.state();
            if !state.is_measuring {
                return;
            }
            state.sent += 1;
            // The oldest workers are about to stop, and the newest may have no cache yet.
            let choices = state.workers.len() - 4 * SURGE;
            let receiver = state.workers.values().nth(2 * SURGE + state.sent % choices);
            receiver.expect("there are enough workers").clone()
        };
        while !self.route(&receiver, key).await {
            receiver.refresh_owners().await.ok();
        }
        self.state().waits.push(revoked_at.elapsed());
    }

    /// Returns whether the receiver, or the owner that it names, has served the request.
    async fn route(&self, receiver: &Handle, key: i32) -> bool {
        let owner = match receiver.owner_of(&key).await {
            Ok(Owner::Local(_permit)) => return true,
            Ok(Owner::Remote(peer)) => peer.address().and_then(|address| address.parse().ok()),
            _ => None,
        };
        let Some(owner) = owner.and_then(|number| self.worker(number)) else { return false };
        matches!(owner.owner_of(&key).await, Ok(Owner::Local(_)))
    }
}
