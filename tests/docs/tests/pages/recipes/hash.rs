//! With pairs, the library, the page's SQL and the page's hash give each task the same owner.

use std::time::Duration;

use n_and_i::{Key, Lease};
use n_and_i_test_support::TestDatabase;
use n_and_i_tokio::{Config, TestRegistry};
use sqlx::{AssertSqlSafe, Connection, PgConnection};
use uuid::Uuid;

use crate::sql::{between, run};

include!("hash/snippet.rs");

pub(super) const PAGE: &str = include_str!("../../../../../docs/guides/ids-and-fencing.md");
const WORKERS: i32 = 4;

/// A table `feeds`, and the leases of a whole group.
struct Feeds {
    database: PgConnection,
    leases: Vec<Lease>,
    _server: TestDatabase,
}

impl Feeds {
    /// The test's clock must be paused, and runs afterwards.
    async fn new() -> Self {
        let registry = TestRegistry::new();
        let config = Config::new("feeds", Duration::from_secs(5)).unwrap();
        let workers: Vec<_> =
            (0..WORKERS).map(|_| registry.discover(config.clone()).unwrap()).collect();
        tokio::time::sleep(Duration::from_secs(120)).await;
        let mut leases = Vec::new();
        for mut worker in workers {
            let lease = worker.next().await.unwrap().lease().unwrap();
            assert_eq!(lease.n(), i64::from(WORKERS));
            leases.push(lease);
        }
        tokio::time::resume();
        let server = TestDatabase::create();
        let database = PgConnection::connect(&server.url()).await.unwrap();
        Self { database, leases, _server: server }
    }

    async fn fill(&mut self, id_type: &str, ids: &[String]) {
        run(&mut self.database, "DROP TABLE IF EXISTS feeds").await;
        let create = format!("CREATE TABLE feeds AS SELECT unnest($1)::{id_type} AS id");
        sqlx::query(AssertSqlSafe(create)).bind(ids).execute(&mut self.database).await.unwrap();
    }

    /// Asserts that `condition` selects for each worker the ids that it owns, and a fair share.
    async fn check(
        &mut self,
        condition: &str,
        ids: &[String],
        owns: impl Fn(&Lease, &str) -> bool,
    ) {
        let select = format!("SELECT id::text FROM feeds WHERE {condition}");
        let mut total = 0;
        for lease in &self.leases {
            let query = sqlx::query_scalar(AssertSqlSafe(select.clone()));
            let query = query.bind(lease.n()).bind(lease.i());
            let mut selected: Vec<String> = query.fetch_all(&mut self.database).await.unwrap();
            let mut owned: Vec<_> = ids.iter().filter(|id| owns(lease, id)).cloned().collect();
            selected.sort();
            owned.sort();
            assert_eq!(selected, owned, "worker {}", lease.i());
            assert!(owned.len() > ids.len() / 6, "worker {} owns {}", lease.i(), owned.len());
            total += owned.len();
        }
        assert_eq!(total, ids.len(), "every id must have one owner");
    }

    /// Checks the column that the page's table gives for keys that are written as `key`.
    async fn check_column<K: AsRef<[u8]>>(
        &mut self,
        key: &str,
        id_type: &str,
        ids: &[String],
        to_key: impl Fn(&str) -> K,
    ) {
        println!("{key} for {id_type}");
        let row = between(PAGE, &format!("\n| {key} |"), "|\n");
        let hashed = row.rsplit('|').next().unwrap().trim().trim_matches('`');
        self.fill(id_type, ids).await;
        let add_column = between(PAGE, "```sql\n", "```").replace("md5(id)", hashed);
        run(&mut self.database, &add_column).await;
        let owns = |lease: &Lease, id: &str| {
            let key = to_key(id);
            let owner = i64::from(hash(&key)) % lease.n();
            assert_eq!(i64::from(key.partition_among(WORKERS)), owner, "`run_jobs` on {id}");
            assert_eq!(lease.owns_key(&key), owner == lease.i(), "`owns_key` on {id}");
            lease.owns_key(key)
        };
        self.check(between(PAGE, "Then select by `", "`"), ids, owns).await;
    }
}

#[tokio::test(start_paused = true)]
async fn rust_and_postgres_spread_names_uuids_and_numbers_alike() {
    let mut feeds = Feeds::new().await;
    let names: Vec<_> = (0..400).map(|number| format!("grüße-{number}")).collect();
    feeds.check_column("a `String`", "text", &names, str::to_owned).await;
    let uuids: Vec<_> = (0..400).map(|number| Uuid::from_u128(number << 64).to_string()).collect();
    feeds.check_column("a `Uuid`", "uuid", &uuids, |id| id.parse::<Uuid>().unwrap()).await;
    feeds.check_column("`id.to_string()`", "uuid", &uuids, str::to_owned).await;
    // Without a hash, one worker would get all of these.
    let snowflakes: Vec<_> = (-200..200_i64).map(|number| (number << 22).to_string()).collect();
    feeds.check_column("`id.to_string()`", "bigint", &snowflakes, str::to_owned).await;
}

#[tokio::test(start_paused = true)]
async fn rust_and_postgres_give_negative_ids_the_same_owner() {
    let mut feeds = Feeds::new().await;
    let ids = (-300..100).chain([i64::MIN, i64::MAX]);
    let ids: Vec<_> = ids.map(|id| id.to_string()).collect();
    feeds.fill("bigint", &ids).await;
    let page = include_str!("../../../../../docs/guides/jobs.md");
    let condition = between(page, "to the parameters of `", "`");
    feeds.check(condition, &ids, |lease, id| lease.owns(id.parse::<i64>().unwrap())).await;
}
