//! Faults of the database and of the connections to it, which workers must survive without a pause.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use n_and_i::{Config, Partitions};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{Group, Log, PostgresServer, eventually_async, retry_after_stall_async};
use sqlx::PgPool;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::instrument::WithSubscriber;

use super::{ask, execute, pool, try_to_ask};

/// Long enough for a server that restarts on a busy machine.
const INTERVAL: Duration = Duration::from_secs(4);

/// A server and a group of workers, which share no connection, as if each ran in its own process.
struct Service {
    server: PostgresServer,
    group: Group<Partitions>,
    config: Config<Partitions>,
    /// The pool for the test's own queries.
    pool: PgPool,
    /// The times at which the database answered a background probe, to measure its outages.
    answers: Arc<Mutex<Vec<Instant>>>,
    _watch: JoinSet<()>,
}

impl Service {
    async fn start(workers: usize, interval: Duration) -> Self {
        Self::start_on(PostgresServer::start(), workers, interval).await
    }

    async fn start_on(server: PostgresServer, workers: usize, interval: Duration) -> Self {
        let config = Config::new("service", interval).unwrap().with_partitions(256).unwrap();
        let config = config.with_standby(Duration::ZERO);
        let pool = pool(&server.url("postgres"), 1);
        let answers = Arc::new(Mutex::new(vec![Instant::now()]));
        let mut watch = JoinSet::new();
        watch.spawn(keep_asking(pool.clone(), Arc::clone(&answers)));
        let group = Group::of(&config);
        let mut service = Self { server, group, config, pool, answers, _watch: watch };
        for _ in 0..workers {
            service.join().await;
        }
        service.group.settled().await;
        service
    }

    async fn join(&mut self) {
        let pool = pool(&self.server.url("postgres"), 1);
        let registry = PostgresRegistry::connect(&pool).await.unwrap();
        self.group.join(registry, &self.config);
    }

    /// Waits for half an interval, in which every worker sends a request, and then until the
    /// database marks the group as stable.
    async fn recovers(&self) {
        let reached =
            "SELECT (count(*) = 1 AND bool_and(calm IS NOT NULL))::text FROM n_and_i.groups_1";
        sleep(self.config.group().interval() / 2).await;
        self.comes_true(reached).await;
    }

    /// Polls the query until it returns "true".
    async fn comes_true(&self, query: &str) {
        for _ in 0..600 {
            if try_to_ask(&self.pool, query).await.is_ok_and(|answer| answer == "true") {
                return;
            }
            sleep(INTERVAL / 20).await;
        }
        panic!("in vain: {query}");
    }

    /// Returns the longest time for which the database has not answered.
    fn silence(&self) -> Duration {
        let mut answers = self.answers.lock().unwrap().clone();
        answers.push(Instant::now());
        answers.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    }

    /// Returns an error if a worker has paused. Panics instead if no outage was long enough to
    /// explain the pause.
    fn went_on(&self) -> Result<(), String> {
        let silence = self.silence();
        println!("the database was away for {silence:?} at most");
        self.group.workers().into_iter().try_for_each(|worker| {
            let seen = self.group.seen(worker).into_iter();
            let pause = seen
                .skip_while(|change| change.lease().is_none())
                .find_map(|change| change.reason());
            assert!(
                pause.is_none() || silence > self.config.group().interval(),
                "worker {worker} pauses: {pause:?}, though the database was away for {silence:?} only"
            );
            pause.map_or(Ok(()), |reason| Err(format!("worker {worker} pauses: {reason:?}")))
        })
    }
}

async fn keep_asking(pool: PgPool, answers: Arc<Mutex<Vec<Instant>>>) {
    loop {
        if try_to_ask(&pool, "SELECT ''").await.is_ok() {
            answers.lock().unwrap().push(Instant::now());
        }
        sleep(INTERVAL / 40).await;
    }
}

async fn no_worker_pauses(attempt: impl AsyncFnMut(Duration) -> Result<(), String>) {
    retry_after_stall_async("no worker pauses during a PostgreSQL fault", INTERVAL, attempt).await;
}

#[tokio::test]
async fn the_server_is_killed() {
    no_worker_pauses(async |interval| {
        let mut service = Service::start(3, interval).await;
        service.server.kill();
        service.server.restart();
        service.recovers().await;
        service.went_on()
    })
    .await;
}

#[tokio::test]
async fn the_server_restarts_in_order() {
    no_worker_pauses(async |interval| {
        let mut service = Service::start(3, interval).await;
        let era = "SELECT era FROM n_and_i.groups_1";
        let before = ask(&service.pool, era).await;
        service.server.stop();
        service.server.restart();
        // The rows are still there, but the server cannot rule out data loss. Renewals alone start
        // the new era, so that the next change does not wait for it.
        service.comes_true(&format!("SELECT (({era}) <> '{before}')::text")).await;
        service.recovers().await;
        service.went_on()?;
        let recovered = ask(&service.pool, era).await;
        service.group.leave(0).await;
        service.group.settled().await;
        assert_eq!(ask(&service.pool, era).await, recovered);
        service.went_on()
    })
    .await;
}

#[tokio::test]
async fn a_new_worker_waits_for_the_server() {
    let mut server = PostgresServer::start();
    let (pool, log) = (pool(&server.url("postgres"), 1), Log::default());
    server.kill();
    let connecting = PostgresRegistry::connect(&pool).with_subscriber(log.clone());
    let restart = async {
        let event = eventually_async("it says so", || log.find("waiting for PostgreSQL")).await;
        assert!(event.fields["error"].contains("refused"), "{event:?}");
        server.restart();
    };
    let (connected, ()) = tokio::join!(connecting, restart);
    connected.unwrap();
}

#[tokio::test]
async fn a_replica_takes_over() {
    no_worker_pauses(async |interval| {
        let mut server = PostgresServer::start();
        let replica = server.start_replica();
        let replicas = pool(&replica.url("postgres"), 1);
        let mut service = Service::start_on(server, 3, interval).await;
        // Give the schema time to reach the replica. The tables are unlogged, so they cannot be
        // read there.
        sleep(INTERVAL / 2).await;
        // The replica may be promoted, so `connect` waits instead of failing.
        let log = Log::default();
        tokio::select! {
            _ = PostgresRegistry::connect(&replicas).with_subscriber(log.clone()) => panic!("a replica"),
            event = eventually_async("it says so", || log.find("waiting for PostgreSQL")) => {
                assert!(event.fields["error"].contains("replica"), "{event:?}");
            }
        }
        service.server.fail_over(replica);
        service.recovers().await;
        service.went_on()
    })
    .await;
}

#[tokio::test]
async fn connections_are_cut() {
    no_worker_pauses(async |interval| {
        let service = Service::start(3, interval).await;
        for _ in 0..20 {
            let cut = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                WHERE pid <> pg_backend_pid() AND backend_type = 'client backend'";
            execute(&service.pool, cut).await;
            sleep(INTERVAL / 20).await;
        }
        service.recovers().await;
        service.went_on()
    })
    .await;
}

/// Returns the length of an outage: longer than a request's timeout, but shorter than a lease, even
/// on a busy machine.
fn outage(interval: Duration) -> Duration {
    interval * 3 / 4
}

/// Requests block on the lock until they time out. None may still be waiting afterwards.
#[tokio::test]
async fn a_table_is_locked() {
    no_worker_pauses(async |interval| {
        let service = Service::start(3, interval).await;
        for timeout in ["0", "300ms"] {
            let set = format!("ALTER ROLE postgres SET statement_timeout = '{timeout}'");
            execute(&service.pool, &set).await;
            let lock = format!(
                "SET statement_timeout = 0; BEGIN; LOCK TABLE n_and_i.groups_1; SELECT pg_sleep({}); COMMIT",
                outage(interval).as_secs_f64()
            );
            execute(&service.pool, &lock).await;
            service.recovers().await;
        }
        let none_waits =
            "SELECT (count(*) = 0)::text FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        service.comes_true(none_waits).await;
        service.went_on()
    })
    .await;
}

#[tokio::test]
async fn workers_come_go_and_crash() {
    let mut service = Service::start(3, INTERVAL).await;
    service.group.leave(0).await;
    service.join().await;
    service.group.settled().await;
    service.group.crash(1).await;
    service.group.settled().await;
    service.group.check();
    // Only the running workers still have a row.
    assert_eq!(ask(&service.pool, "SELECT count(*)::text FROM n_and_i.workers_1").await, "2");
}
