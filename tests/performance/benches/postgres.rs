//! Measures what requests cost PostgreSQL, compared with an `UPDATE` of one row.
//!
//! `cargo bench -p n-and-i-performance --bench postgres` takes about five minutes. With
//! `-- requests`, `-- workers` or `-- growth` it measures only that part. With `HOURS=168`, the
//! growth part sends a week's requests of 100 workers, instead of an hour's.

use std::env;
use std::time::{Duration, Instant};

use n_and_i::partitions::{Answer, Granted, PartitionSet, Renewed, Request, Says};
use n_and_i::{Config, Group, LeaseStore, WorkerId};
use n_and_i_performance::cpu_seconds;
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::{Group as Workers, PostgresServer};
use sqlx::postgres::PgPoolOptions;
use sqlx::{AssertSqlSafe, PgExecutor, PgPool, Row};
use tokio::task::JoinSet;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() {
    let chosen = env::args().skip(1).find(|argument| !argument.starts_with("--"));
    let is_chosen = |part| chosen.as_deref().is_none_or(|chosen| chosen == part);
    let server = PostgresServer::start_with(&["max_connections=50", "shared_buffers=64MB"]);
    let options = PgPoolOptions::new().max_connections(16);
    let pool = options.connect(&server.url("postgres")).await.expect("the server is there");
    let registry = PostgresRegistry::connect(&pool).await.expect("it creates its tables");
    if is_chosen("requests") {
        requests(&server, &pool, &registry).await;
    }
    if is_chosen("workers") {
        workers(&server, &pool, &registry).await;
    }
    if is_chosen("growth") {
        growth(&pool, &registry).await;
    }
}

/// Measures the cost of single requests, sent one at a time and eight at a time.
async fn requests(server: &PostgresServer, pool: &PgPool, registry: &PostgresRegistry) {
    create_plain(pool, 8).await;
    // Groups idle while others are measured. A long interval keeps that from counting as an outage.
    let mut crowds = Vec::new();
    for number in 0..8 {
        crowds.push(Crowd::new(registry, &format!("requests-{number}"), 100, 12 * INTERVAL).await);
    }
    println!("| | at a time | processor µs | per second |\n|---|---|---|---|");
    let (mut plain, mut held, mut renewals) = (0.0, 0.0, 0.0);
    for _ in 0..3 {
        for at_a_time in [1, 8] {
            let count = 6_000 / at_a_time;
            let updates = async |row| {
                for _ in 0..count {
                    update(pool, row).await;
                }
            };
            let rows = (0..8).take(at_a_time);
            plain +=
                measure(server, "`UPDATE` of a row for each", at_a_time, rows.map(updates)).await;
            // The pool pings a connection before and after each use. The registry does not.
            let updates = (0..8).take(at_a_time).map(async |row| {
                let mut connection = pool.acquire().await.expect("a connection");
                for _ in 0..count {
                    update(&mut *connection, row).await;
                }
            });
            held += measure(server, "the same on a held connection", at_a_time, updates).await;
            let renew = async |crowd: &mut Crowd| {
                for turn in 0..count {
                    crowd.renew(turn % 100).await;
                }
            };
            let groups = crowds.iter_mut().take(at_a_time).map(renew);
            renewals += measure(server, "renewals, a group for each", at_a_time, groups).await;
        }
        let mut shares = crowds[0].split(8);
        let renew = async |crowd: &mut Crowd| {
            for turn in 0..6_000 / 8 {
                crowd.renew(turn % crowd.workers.len()).await;
            }
        };
        measure(server, "renewals, one group for all", 8, shares.iter_mut().map(renew)).await;
        crowds[0].workers = shares.into_iter().flat_map(|share| share.workers).collect();
    }
    println!(
        "\nA renewal costs {:.2} times an `UPDATE` through the pool, and {:.2} times one on a held connection.",
        renewals / plain,
        renewals / held
    );
}

/// Prints a table row, and returns the server's processor time per request in microseconds.
async fn measure<F: Future<Output = ()>>(
    server: &PostgresServer,
    name: &str,
    at_a_time: usize,
    tasks: impl Iterator<Item = F>,
) -> f64 {
    let (before, start) = (cpu_seconds(server.pid()), Instant::now());
    futures_util::future::join_all(tasks).await;
    let micros = (cpu_seconds(server.pid()) - before) * 1e6 / 6_000.0;
    let per_second = 6_000.0 / start.elapsed().as_secs_f64();
    println!("| {name} | {at_a_time} | {micros:.0} | {per_second:.0} |");
    micros
}

/// Measures the server's CPU use for whole groups at their normal pace, and for plain updates at
/// the same rate.
async fn workers(server: &PostgresServer, pool: &PgPool, registry: &PostgresRegistry) {
    create_plain(pool, 1_000).await;
    println!("| workers | settled after | of a core | as many updates |\n|---|---|---|---|");
    for count in [100, 1_000] {
        let config = Config::new(format!("workers-{count}"), INTERVAL).expect("a good name");
        let config = config.with_partitions(4 * count).expect("not too many");
        let mut group = Workers::of(&config);
        let start = Instant::now();
        for _ in 0..count {
            group.join(registry.clone(), &config);
        }
        group.settled().await;
        let settled = start.elapsed().as_secs_f64();
        sleep(4 * INTERVAL).await;
        let taken = share(server).await;
        group.check();
        drop(group);

        let mut updates = JoinSet::new();
        for row in 0..count {
            let pool = pool.clone();
            updates.spawn(async move {
                // This is a worker's average request rate.
                let mut turns = tokio::time::interval(INTERVAL * 4 / 17);
                loop {
                    turns.tick().await;
                    update(&pool, row).await;
                }
            });
            sleep(INTERVAL / 4 / count.unsigned_abs()).await;
        }
        let plain = share(server).await;
        println!("| {count} | {settled:.1} s | {:.1} % | {:.1} % |", taken * 100.0, plain * 100.0);
    }
}

/// Returns the fraction of a core that the server uses over the next six intervals.
async fn share(server: &PostgresServer) -> f64 {
    let (before, start) = (cpu_seconds(server.pid()), Instant::now());
    sleep(6 * INTERVAL).await;
    (cpu_seconds(server.pid()) - before) / start.elapsed().as_secs_f64()
}

/// Creates the table for the baseline updates.
async fn create_plain(pool: &PgPool, rows: i32) {
    let create = format!(
        "DROP TABLE IF EXISTS plain;
        CREATE UNLOGGED TABLE plain (id int PRIMARY KEY, at bigint) WITH (fillfactor = 50);
        INSERT INTO plain SELECT id, 0 FROM generate_series(0, {rows}) AS id"
    );
    sqlx::raw_sql(AssertSqlSafe(create)).execute(pool).await.expect("a table");
}

async fn update(executor: impl PgExecutor<'_>, row: i32) {
    let sql = format!("UPDATE plain SET at = at + 1 WHERE id = {row}");
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(executor).await.expect("an update");
}

/// Measures the growth of tables and indexes over `HOURS` hours' worth of requests. A worker is
/// replaced after every thousand requests.
async fn growth(pool: &PgPool, registry: &PostgresRegistry) {
    let hours: u32 = env::var("HOURS").map_or(1, |hours| hours.parse().expect("HOURS is a number"));
    let mut crowd = Crowd::new(registry, "growth", 100, INTERVAL).await;
    let per_hour = 4 * 100 * 3_600 / INTERVAL.as_secs();
    println!("| requests | tables | indexes |\n|---|---|---|");
    for hour in 0..hours {
        for quarter in 1..=4 {
            for turn in 0..per_hour / 4 {
                if turn % 1_000 == 0 {
                    crowd.replace(usize::try_from(turn / 1_000 % 100).expect("it is small")).await;
                }
                crowd.renew(usize::try_from(turn % 100).expect("it is small")).await;
            }
            let sizes = "SELECT (sum(pg_table_size(oid)) / 1024)::int, (sum(pg_indexes_size(oid)) / 1024)::int
                FROM pg_class WHERE relnamespace = 'n_and_i'::regnamespace AND relkind = 'r'";
            let row = sqlx::query(sizes).fetch_one(pool).await.expect("sizes");
            let (tables, indexes): (i32, i32) = (row.get(0), row.get(1));
            let asked = (u64::from(hour) * 4 + quarter) * per_hour / 4;
            println!("| {asked} | {tables} kB | {indexes} kB |");
        }
    }
}

/// The workers of one group, without timers: each sends a request only when the benchmark says so.
struct Crowd {
    registry: PostgresRegistry,
    group: Group,
    workers: Vec<(Request, PartitionSet)>,
    answers: u64,
}

impl Crowd {
    async fn new(
        registry: &PostgresRegistry,
        name: &str,
        workers: usize,
        interval: Duration,
    ) -> Self {
        let config = Config::new(name, interval).expect("a good name").with_partitions(256);
        let group = config.expect("not too many").group().clone();
        let workers = (0..workers).map(|_| newcomer()).collect();
        let mut crowd = Self { registry: registry.clone(), group, workers, answers: 0 };
        for round in 0..6 {
            for worker in 0..crowd.workers.len() {
                // From the second round on, advance the expiry watermark. A new group grants no
                // partition before that.
                crowd.ask(worker, |request| request.over = request.over.max(round.min(1))).await;
            }
        }
        crowd
    }

    /// Splits the workers into `parts` crowds that can send concurrently. They remain one group in
    /// the registry.
    fn split(&mut self, parts: usize) -> Vec<Self> {
        let size = self.workers.len().div_ceil(parts);
        let mut shares = Vec::new();
        while !self.workers.is_empty() {
            let rest = self.workers.split_off(size.min(self.workers.len()));
            let workers = std::mem::replace(&mut self.workers, rest);
            let (registry, group) = (self.registry.clone(), self.group.clone());
            shares.push(Self { registry, group, workers, answers: self.answers });
        }
        shares
    }

    async fn renew(&mut self, worker: usize) {
        // The expiry watermark trails by 800 answers, which a hundred workers get in two intervals.
        let over = self.answers.saturating_sub(800);
        self.ask(worker, |request| request.over = request.over.max(over)).await;
    }

    /// Lets the worker leave gracefully, and a new one join in its place.
    async fn replace(&mut self, worker: usize) {
        let has = self.workers[worker].1.clone();
        self.ask(worker, |request| (request.says, request.returns) = (Says::Leaves, has)).await;
        self.workers[worker] = newcomer();
        self.ask(worker, |_| {}).await;
        self.ask(worker, |_| {}).await;
    }

    async fn ask(&mut self, worker: usize, change: impl FnOnce(&mut Request)) {
        let (request, has) = &mut self.workers[worker];
        request.number += 1;
        change(request);
        let answer = self.registry.execute(&self.group, request.clone()).await.expect("an answer");
        (request.says, request.returns) = (Says::Stays, PartitionSet::new());
        match answer {
            Answer::Renewed(Renewed { number, revision, has: granted, give, .. }) => {
                (self.answers, request.revision) = (number, revision);
                if let Some(Granted { partitions, .. }) = granted {
                    *has = partitions;
                }
                request.returns = has.highest(give);
            }
            Answer::NewEra { era, .. } => request.era = Some(era),
            _ => panic!("{answer:?}"),
        }
    }
}

fn newcomer() -> (Request, PartitionSet) {
    let start = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0);
    let worker = WorkerId::from_u128(u128::from(start) << 64 | 1);
    (Request::new(worker, Says::Stays), PartitionSet::new())
}
