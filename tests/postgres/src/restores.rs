//! Runs `pg_dump` and `pg_restore` under a live group. Restored rows are outdated, so the registry
//! must never grant a lease based on them.

use std::process::{Command, Output};
use std::time::Duration;

use futures_util::future::join_all;
use n_and_i::partitions::{Answer, PartitionSet, Request, Says};
use n_and_i::{Config, LeaseStore as _, WorkerId};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::Group;
use sqlx::PgPool;
use tempfile::NamedTempFile;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::schemas::{REVISION_1, SqlWorker};
use super::{Database, ask, comes_true, execute};

const INTERVAL: Duration = Duration::from_secs(1);

/// Copies the workers' rows aside. This is much quicker than `pg_dump`.
const COPY_WORKERS: &str = "CREATE TABLE copied AS TABLE n_and_i.workers_1";
/// Adds the rows of [`COPY_WORKERS`] to the live ones, as `pg_restore` would.
const RESTORE_WORKERS: &str = "INSERT INTO n_and_i.workers_1 TABLE copied";

async fn run(mut command: Command) -> Output {
    spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

struct Site {
    database: Database,
    pool: PgPool,
    registry: PostgresRegistry,
    dump: NamedTempFile,
}

impl Site {
    async fn new() -> Self {
        let database = Database::new();
        let pool = database.pool(1);
        let registry = PostgresRegistry::connect(&pool).await.unwrap();
        Self { database, pool, registry, dump: NamedTempFile::new().unwrap() }
    }

    async fn dump(&self) {
        let mut command = self.database.client("pg_dump");
        command.arg("--format=custom").stdout(self.dump.reopen().unwrap());
        let output = run(command).await;
        assert!(output.status.success(), "{output:?}");
    }

    /// Tolerates failed statements, as `pg_restore` does for objects that exist.
    async fn restore(&self, options: &[&str]) {
        let mut command = self.database.client("pg_restore");
        command.args(options).stdin(self.dump.reopen().unwrap());
        let output = run(command).await;
        let finished =
            String::from_utf8_lossy(&output.stderr).contains("errors ignored on restore");
        assert!(output.status.success() || finished, "{output:?}");
    }

    /// Replaces the schema by an empty one of revision 1. A running worker would upgrade it.
    async fn downgrade(&self) {
        execute(&self.pool, &format!("DROP SCHEMA n_and_i CASCADE; {REVISION_1}")).await;
    }

    /// Sends a worker's next request to a group that never expires during a test, and applies the
    /// answer.
    async fn send(&self, request: &mut Request) -> Answer {
        let config = Config::new("manual", 1000 * INTERVAL).unwrap().with_partitions(12).unwrap();
        request.number += 1;
        let answer = self.registry.execute(config.group(), request.clone()).await.unwrap();
        match &answer {
            Answer::NewEra { era, .. } => {
                (request.era, request.revision, request.over) = (Some(*era), 0, 0);
            }
            Answer::Renewed(renewed) => request.revision = renewed.revision,
            _ => panic!("{answer:?}"),
        }
        answer
    }

    /// Returns a new worker's request, which reports that all other leases have expired.
    async fn prepare_takeover(&self, id: u128) -> Request {
        let mut request = Request::new(WorkerId::from_u128(id), Says::StandsBy);
        self.send(&mut request).await;
        request.over =
            ask(&self.pool, "SELECT answers::text FROM n_and_i.groups_1").await.parse().unwrap();
        request
    }

    /// Adds a worker that evicts all others and owns everything. Returns its latest request.
    async fn take_over(&self, id: u128) -> Request {
        let mut request = self.prepare_takeover(id).await;
        let Answer::Renewed(granted) = self.send(&mut request).await else { panic!("no grant") };
        assert_eq!(granted.has.unwrap().partitions.len(), 12);
        request.says = Says::Stays;
        request
    }

    async fn assert_new_era(&self, request: &mut Request) {
        let before = request.era;
        let answer = self.send(request).await;
        assert_ne!(request.era, before, "{answer:?}");
        let unknown = "SELECT string_agg(unknown::text, ',') FROM n_and_i.groups_1";
        assert_eq!(ask(&self.pool, unknown).await, "1".repeat(12));
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Dump {
    SameEra,
    EarlierEra,
    OldSchema,
}

async fn restore_under_live_workers(site: &Site, dump: Dump, options: &[&str]) {
    let config = Config::new("live", INTERVAL).unwrap().with_partitions(12).unwrap();
    let config = config.with_standby(Duration::ZERO);
    let mut group = Group::of(&config);
    if dump == Dump::OldSchema {
        site.downgrade().await;
        SqlWorker::start(&site.pool, "'{live}', 1000, 12").await;
        site.dump().await;
    } else {
        let dumped = [(); 2].map(|()| group.join(site.registry.clone(), &config));
        group.settled().await;
        site.dump().await;
        for worker in dumped {
            group.leave(worker).await;
        }
    }
    if dump != Dump::SameEra {
        execute(&site.pool, "DELETE FROM n_and_i.groups_1").await;
    }
    let registry = PostgresRegistry::connect(&site.pool).await.unwrap();
    for _ in 0..3 {
        group.join(registry.clone(), &config);
    }
    group.settled().await;

    if options == ["--clean"] {
        // In a large database, workers use the new tables long before the rows arrive.
        site.restore(&["--clean", "--section=pre-data"]).await;
        sleep(2 * INTERVAL).await;
        site.restore(&["--section=data", "--section=post-data"]).await;
    } else {
        site.restore(options).await;
    }
    // Wait until the restored workers could be evicted. If the registry trusted their rows, it
    // would then grant partitions that are still in use to the newcomer.
    sleep(4 * INTERVAL).await;
    group.join(registry, &config);
    group.settled().await;
    group.check();
    let consistent =
        "SELECT bool_and(slots = (SELECT count(*) FROM n_and_i.workers_1)) FROM n_and_i.groups_1";
    comes_true(&site.pool, consistent).await;
}

async fn restore_in_every_mode(dump: Dump) {
    let modes: [&[&str]; 4] = [&[], &["--data-only"], &["--clean"], &["--clean", "--if-exists"]];
    // Creating or dropping a database blocks the thread, so it must not happen while workers run.
    let mut sites = Vec::new();
    for options in modes {
        sites.push((Site::new().await, options));
    }
    let restores =
        sites.iter().map(|(site, options)| restore_under_live_workers(site, dump, options));
    join_all(restores).await;
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn restoring_a_dump_from_an_earlier_epoch_gives_no_partition_two_owners() {
    restore_in_every_mode(Dump::EarlierEra).await;
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn restoring_a_dump_from_the_current_epoch_gives_no_partition_two_owners() {
    restore_in_every_mode(Dump::SameEra).await;
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn restoring_a_dump_of_an_old_schema_gives_no_partition_two_owners() {
    restore_in_every_mode(Dump::OldSchema).await;
}

#[tokio::test]
async fn the_restored_row_of_an_evicted_worker_neither_renews_nor_frees_partitions() {
    for evicted_asks in [true, false] {
        let site = Site::new().await;
        let mut evicted = site.take_over(1).await;
        site.dump().await;
        let mut owner = site.take_over(2).await;
        site.restore(&["--data-only", "--table=workers_1"]).await;
        owner.over += 1;
        site.assert_new_era(if evicted_asks { &mut evicted } else { &mut owner }).await;
    }
}

#[tokio::test]
async fn restoring_a_recent_dump_into_emptied_tables_is_detected_only_if_triggers_run() {
    for has_trigger in [true, false] {
        let site = Site::new().await;
        // Revision 1 has no trigger, so the upgrade must add it.
        site.downgrade().await;
        PostgresRegistry::connect(&site.pool).await.unwrap();
        let mut evicted = site.take_over(1).await;
        site.dump().await;
        site.take_over(2).await;
        execute(&site.pool, "DELETE FROM n_and_i.groups_1; DELETE FROM n_and_i.workers_1").await;
        evicted.revision = 0;
        if has_trigger {
            site.restore(&["--data-only"]).await;
            site.assert_new_era(&mut evicted).await;
        } else {
            // The documented limit, which shows that only the trigger detects this restore.
            site.restore(&["--data-only", "--disable-triggers"]).await;
            assert!(matches!(site.send(&mut evicted).await, Answer::Renewed(_)));
        }
    }
}

#[tokio::test]
async fn a_second_row_of_a_live_worker_does_not_block_its_renewals() {
    let site = Site::new().await;
    let mut owner = site.take_over(1).await;
    site.dump().await;
    owner.number = 130;
    site.send(&mut owner).await;
    site.restore(&["--data-only", "--table=workers_1"]).await;
    assert!(matches!(site.send(&mut owner).await, Answer::Renewed(_)));
    owner.revision = 0;
    site.assert_new_era(&mut owner).await;
}

#[tokio::test]
async fn a_restored_duplicate_group_row_never_overrides_the_live_groups_parameters() {
    for seconds in [1, 9_000_000_000_i64] {
        let site = Site::new().await;
        let mut owner = site.take_over(1).await;
        let insert = format!(
            "INSERT INTO n_and_i.groups_1 (name, generation, asked, interval_millis, partitions, era, free, unknown)
            SELECT name, {seconds}, {seconds}000000, 100, 1, era, '1', '0' FROM n_and_i.groups_1"
        );
        execute(&site.pool, &insert).await;
        // Creating a group triggers the cleanup of abandoned groups.
        let collect = "SELECT n_and_i.renew_1('new', 100, 1, gen_random_uuid(), 1, '', 0, 0);
            DELETE FROM n_and_i.groups_1 WHERE name = 'new'";
        execute(&site.pool, collect).await;
        assert_eq!(ask(&site.pool, "SELECT count(*)::text FROM n_and_i.groups_1").await, "2");
        owner.revision = 0;
        site.assert_new_era(&mut owner).await;
    }
}

/// The number of rows is right, so only the age of the restored row reveals the restore.
#[tokio::test]
async fn an_evicted_workers_row_that_replaces_the_owners_row_renews_no_lease() {
    let site = Site::new().await;
    let mut evicted = site.take_over(1).await;
    execute(&site.pool, COPY_WORKERS).await;
    site.take_over(2).await;
    execute(&site.pool, &format!("DELETE FROM n_and_i.workers_1; {RESTORE_WORKERS}")).await;
    site.assert_new_era(&mut evicted).await;
}

/// No sweep has run since the worker left, so its restored row does not look outdated.
#[tokio::test]
async fn the_restored_row_of_a_worker_that_left_neither_frees_nor_confers_partitions() {
    let site = Site::new().await;
    let changes: [fn(&mut Request); 3] = [
        |request| request.returns = PartitionSet::all(12),
        |request| request.says = Says::Claims,
        |request| request.revision = 0,
    ];
    for change in changes {
        let mut leaver = site.take_over(1).await;
        execute(&site.pool, COPY_WORKERS).await;
        let mut delayed = leaver.clone();
        change(&mut delayed);

        leaver.says = Says::Leaves;
        leaver.returns = PartitionSet::all(12);
        site.send(&mut leaver).await;
        let mut successor = Request::new(WorkerId::from_u128(2), Says::Stays);
        successor.era = leaver.era;
        site.send(&mut successor).await;

        execute(&site.pool, RESTORE_WORKERS).await;
        site.assert_new_era(&mut delayed).await;
        execute(&site.pool, "DROP TABLE copied").await;
    }
}

#[tokio::test]
async fn worker_rows_that_are_restored_during_an_eviction_start_a_new_epoch() {
    let site = Site::new().await;
    site.take_over(1).await;
    execute(&site.pool, COPY_WORKERS).await;
    let expired = site.take_over(2).await;
    let restore_during_eviction = format!(
        "CREATE FUNCTION restore() RETURNS trigger LANGUAGE plpgsql
            AS 'BEGIN {RESTORE_WORKERS}; RETURN NULL; END';
        CREATE TRIGGER restore AFTER DELETE ON n_and_i.workers_1
            FOR EACH ROW WHEN (old.worker = '{}') EXECUTE FUNCTION restore()",
        expired.worker
    );
    execute(&site.pool, &restore_during_eviction).await;
    let mut sweeper = site.prepare_takeover(3).await;
    site.assert_new_era(&mut sweeper).await;
}

/// `pg_restore --clean` fills new tables before it creates the trigger that marks restored rows.
#[tokio::test]
async fn a_dump_restored_into_new_tables_renews_no_lease() {
    let site = Site::new().await;
    let mut evicted = site.take_over(1).await;
    site.dump().await;
    site.take_over(2).await;
    site.restore(&["--clean"]).await;
    site.assert_new_era(&mut evicted).await;
}

/// The dump may come from a server whose clock was ahead.
#[tokio::test]
async fn new_fencing_tokens_exceed_the_token_of_a_restored_group_row() {
    const TOKEN: i64 = 9_000_000_000_000;
    let site = Site::new().await;
    site.take_over(1).await;
    let restore = format!(
        "INSERT INTO n_and_i.groups_1 (name, era, token)
        SELECT name, era, {TOKEN} FROM n_and_i.groups_1"
    );
    execute(&site.pool, &restore).await;
    let mut successor = site.prepare_takeover(2).await;
    let Answer::Renewed(granted) = site.send(&mut successor).await else { panic!("no grant") };
    assert!(granted.has.unwrap().token > TOKEN);
}
