//! The service with two kinds of work, on Redis and PostgreSQL.

use std::assert_matches;
use std::collections::BTreeSet;
use std::process::Command;

use n_and_i::boot_time;
use n_and_i_test_support::{Process, RedisServer, eventually, example};
use rustix::process::Signal;

use crate::database::Database;
use crate::said;
use crate::watched::{Pair, Watched, check_exclusivity};

const PAGE: &str = include_str!("../../../../docs/guides/singletons.md");
const REPORT: &str = "writes the report that was due at";

fn pair_of_webhooks(line: &str) -> Option<Pair> {
    let (n, i) = line.strip_prefix("sends the webhooks with abs(tenant % ")?.split_once(") = ")?;
    Some((i.parse().ok()?, n.parse().ok()?))
}

struct Service {
    /// All replicas, including those that have stopped, oldest first.
    replicas: Vec<Watched>,
    redis: RedisServer,
    redis_url: String,
    database: Database,
}

impl Service {
    fn new() -> Self {
        let database = Database::shared();
        let (_, rest) = PAGE.split_once("```sql\n").unwrap();
        database.sql(rest.split_once("```").unwrap().0);
        let redis = RedisServer::start();
        Self { replicas: Vec::new(), redis_url: redis.url(), redis, database }
    }

    fn start_replica(&mut self) {
        let mut command = Command::new(example("pairs-and-singleton"));
        command.env("REDIS_URL", &self.redis_url).env("POSTGRES_URL", self.database.url());
        let start = || Process::start(command.env("NO_COLOR", "1"));
        self.replicas.push(Watched::start(start, pair_of_webhooks));
        self.wait("the replica has started", |service| {
            service.replicas.last().unwrap().process.says("discover started")
        });
    }

    fn miss_reports(&self) {
        self.database.sql("UPDATE nightly SET due = now() - interval '3 days'");
    }

    /// Starts the only replica, and asserts that it logs this error instead of writing a report.
    fn assert_fails_before_the_report(&mut self, error: &str) {
        self.start_replica();
        self.wait("the replica has tried", |service| {
            service.replicas[0].process.says(error) || service.count_reports() > 0
        });
        assert_eq!(self.count_reports(), 0);
    }

    fn count_reports(&self) -> usize {
        self.replicas.iter().map(|replica| said(&replica.process, REPORT).len()).sum()
    }

    fn await_reports(&mut self) {
        self.wait("no report is overdue", |service| {
            service.database.sql("SELECT due > now() FROM nightly") == "t"
        });
    }

    /// Waits for a condition, and fails if a tenant has two owners meanwhile.
    fn wait(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        eventually(what, || {
            check_exclusivity(&mut self.replicas);
            condition(self).then_some(())
        });
    }

    /// Waits until the two newest replicas share the webhooks, and no report is overdue.
    fn await_all_work(&mut self) {
        let since = boot_time();
        self.wait("the newest replicas share the webhooks", |service| {
            let newest = service.replicas.iter().rev().take(2);
            let pairs: BTreeSet<_> =
                newest.filter_map(|replica| replica.latest_pair_after(since)).collect();
            pairs == BTreeSet::from([(0, 2), (1, 2)])
        });
        self.await_reports();
    }

    /// Checks the reports since the previous call. `counted` says how many reports each replica had
    /// written by then.
    fn assert_each_new_report_was_written_once(&self, counted: &mut [usize]) {
        let mut reports = Vec::new();
        for (replica, counted) in self.replicas.iter().zip(counted) {
            let written = said(&replica.process, REPORT);
            reports.extend_from_slice(&written[*counted..]);
            *counted = written.len();
        }
        assert_matches!(reports.len(), 3.., "each missed report must be written: {reports:?}");
        assert_eq!(reports.iter().collect::<BTreeSet<_>>().len(), reports.len(), "{reports:?}");
    }
}

#[test]
#[ignore = "long run in real time"]
fn both_kinds_of_work_go_on_through_a_rollout_and_stop_on_sigterm() {
    let mut service = Service::new();
    let mut counted = [0; 4];
    service.miss_reports();
    service.start_replica();
    service.start_replica();
    service.await_all_work();
    service.assert_each_new_report_was_written_once(&mut counted);

    // The report's owner looks at the table only once a minute, so it leaves these to a successor.
    service.miss_reports();
    for old in 0..2 {
        service.start_replica();
        service.replicas[old].process.signal(Signal::TERM);
        service.wait("both workers of the old replica have stopped", |service| {
            let lines = service.replicas[old].process.lines();
            lines.iter().filter(|line| line.contains("discover stopped")).count() == 2
        });
    }
    service.await_all_work();
    service.assert_each_new_report_was_written_once(&mut counted);

    for replica in &service.replicas[2..] {
        replica.process.signal(Signal::TERM);
    }
    for replica in &mut service.replicas {
        assert_matches!(replica.process.end().code(), Some(0));
        assert!(!replica.process.says("work returned early"), "the singleton must await its loop");
    }
}

#[test]
#[ignore = "long run in real time"]
fn a_report_whose_row_is_locked_is_written_once_after_the_lock_has_ended() {
    let mut service = Service::new();
    service.database.sql("UPDATE nightly SET due = now()");
    let lock = service.database.lock_rows("SELECT FROM nightly");
    service.assert_fails_before_the_report("could not obtain lock");

    drop(lock);
    service.await_reports();
    service.wait("the report is logged", |service| service.count_reports() > 0);
    assert_eq!(service.count_reports(), 1);
}

#[test]
#[ignore = "long run in real time"]
fn a_read_only_session_writes_no_report() {
    let mut service = Service::new();
    service.miss_reports();
    let name = service.database.sql("SELECT current_database()");
    service
        .database
        .sql(&format!(r#"ALTER DATABASE "{name}" SET default_transaction_read_only = on"#));
    service.assert_fails_before_the_report("read-only transaction");
}

#[test]
#[ignore = "long run in real time"]
fn each_group_needs_its_own_key_pattern_in_the_documented_redis_user() {
    let page = include_str!("../../../../docs/operations/redis.md");
    let acl = page.lines().find(|line| line.starts_with("ACL SETUSER worker")).unwrap();
    let acl = acl.replace("feed-reader", "webhooks");
    let mut service = Service::new();
    service.redis.command::<()>(&acl.split(' ').collect::<Vec<_>>());
    service.redis_url = service.redis_url.replace("redis://", "redis://worker:password@");
    service.miss_reports();
    service.assert_fails_before_the_report("registration failed");
    service.wait("the other group works", |service| {
        service.replicas[0].process.says("sends the webhooks")
    });

    service.redis.command::<()>(&["ACL", "SETUSER", "worker", "~{nightly-report}:*"]);
    service.await_reports();
}
