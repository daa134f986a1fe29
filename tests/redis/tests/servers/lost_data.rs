//! Tests data loss and rollbacks in Redis, with pairs and with partitions. No lease may be based on
//! data that was lost.

use std::time::Duration;

use n_and_i::{Config, Partitions, Registry, Reply, Request, Stamp, Timing};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, eventually, retry_after_stall_async};

use super::group;

/// Four workers that share by pairs, and four that share by partitions.
struct Groups {
    pairs: Group,
    partitions: Group<Partitions>,
}

impl Groups {
    async fn join(server: &RedisServer, interval: Duration) -> Self {
        let registry = RedisRegistry::from_client(server.client());
        let pairs = Config::new("pairs", interval).unwrap();
        let partitions = Config::new("partitions", interval).unwrap().with_partitions(12).unwrap();
        let mut groups = Self { pairs: Group::new(), partitions: Group::of(&partitions) };
        for _ in 0..4 {
            groups.pairs.join(registry.clone(), &pairs);
            groups.partitions.join(registry.clone(), &partitions);
        }
        groups.settle().await;
        groups
    }

    async fn settle(&self) {
        self.pairs.settled().await;
        self.partitions.settled().await;
        self.check();
    }

    fn check(&self) {
        self.pairs.check();
        self.partitions.check();
    }
}

/// Runs groups while `lose` is called in every interval, then checks that they recover.
async fn survive_losses(lose: impl Fn(&RedisServer, u64)) {
    let server = RedisServer::start();
    let interval = Duration::from_millis(200);
    let groups = Groups::join(&server, interval).await;
    for round in 0..30_u32 {
        lose(&server, server.present_interval(interval));
        // Vary the pause, so that the losses hit different phases of the interval.
        tokio::time::sleep(interval.mul_f64(1.0 + 0.07 * f64::from(round % 5) - 0.14)).await;
        groups.check();
    }
    groups.settle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_flushed_in_every_interval() {
    survive_losses(|server, _| server.command(&["FLUSHALL"])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_open_counter_deleted_in_every_interval() {
    survive_losses(|server, open| {
        server.command::<u64>(&["DEL", &format!("{{pairs}}:{open}")]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_guards_deleted_in_every_interval() {
    survive_losses(|server, _| {
        server.command::<u64>(&["DEL", "{pairs}:guard", "{partitions}:guard"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_from_old_snapshots() {
    let mut server = RedisServer::start();
    let interval = Duration::from_millis(300);
    let groups = Groups::join(&server, interval).await;
    for round in 0..10_u32 {
        server.command::<String>(&["SAVE"]);
        // The restart loses the writes since `SAVE`: from a fraction of an interval to more than
        // one.
        tokio::time::sleep(interval.mul_f64(0.1 + 0.13 * f64::from(round))).await;
        server.restart();
        tokio::time::sleep(interval.mul_f64(f64::from(round % 4))).await;
        groups.check();
    }
    groups.settle().await;
}

/// Sends single registrations without a running worker. Each has a new stamp, and counts as another
/// worker.
struct Hand {
    registry: RedisRegistry,
    group: n_and_i::Group,
    stamp: u128,
}

impl Hand {
    fn new(server: &RedisServer, group: &n_and_i::Group, stamps_from: u128) -> Self {
        let registry = RedisRegistry::from_client(server.client());
        Self { registry, group: group.clone(), stamp: stamps_from }
    }

    async fn register(&mut self) -> Reply {
        self.stamp += 1;
        let request = Request::new(&self.group, Stamp::from_u128(self.stamp), None);
        self.registry.register(request).await.unwrap().reply
    }

    /// Registers until the next interval begins, and returns the first reply from it.
    async fn in_a_new_interval(&mut self) -> Option<Reply> {
        let first = self.register().await.interval;
        self.in_interval(first + 1).await
    }

    /// Registers until `interval` begins, and returns the first reply from it. Returns `None` if
    /// that interval was missed.
    async fn in_interval(&mut self, interval: u64) -> Option<Reply> {
        loop {
            let reply = self.register().await;
            if reply.interval >= interval {
                return (reply.interval == interval).then_some(reply);
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test]
async fn a_counter_that_another_made_gets_an_end() {
    let server = RedisServer::start();
    let stamps_from = 0;
    let mut hand = Hand::new(&server, &group("hand", Timing::MAX_INTERVAL, None), stamps_from);
    let interval = hand.register().await.interval;
    server.command::<u64>(&["DEL", "{hand}:guard"]);
    let key = format!("{{hand}}:{interval}");
    server.command::<u64>(&["PERSIST", &key]);
    hand.register().await;
    let left: i64 = server.command(&["PTTL", &key]);
    assert!(left > 0, "the counter never expires");
}

/// Runs `attempt` with pairs and with partitions. It returns `None` if steps that must fall into
/// one interval took longer, and is then retried if the machine has stalled.
async fn try_both(attempt: impl AsyncFn(&n_and_i::Group) -> Option<()>) {
    for partitions in [None, Some(12)] {
        let attempt = async |interval| {
            let result = attempt(&group("hand", interval, partitions)).await;
            result.ok_or_else(|| "the steps took longer than an interval".to_owned())
        };
        retry_after_stall_async("a rollback within one interval", Duration::from_secs(1), attempt)
            .await;
    }
}

/// A promoted replica lacks the latest registrations, so it hands out their indices a second time.
#[tokio::test]
async fn an_interval_that_a_failover_rolled_back_is_not_paired() {
    try_both(async |group| {
        let primary = RedisServer::start_with(&["--repl-diskless-sync-delay", "0"]);
        let port = primary.port().to_string();
        let replica = RedisServer::start_with(&["--replicaof", "127.0.0.1", &port]);
        let linked = || {
            let info: String = replica.command(&["INFO", "replication"]);
            info.contains("master_link_status:up").then_some(())
        };
        eventually("the replica is in step", linked);
        // The primary streams writes only after an acknowledgement, which can take another second.
        primary.command::<String>(&["SET", "earlier", "1"]);
        eventually("writes are replicated", || replica.command::<Option<u32>>(&["GET", "earlier"]));

        let stamps_from = 0;
        let mut before = Hand::new(&primary, group, stamps_from);
        let kept = before.in_a_new_interval().await?;
        // Replication is ordered: once this later write is on the replica, so is the registration.
        primary.command::<String>(&["SET", "later", "1"]);
        let replicated = || replica.command::<Option<u32>>(&["GET", "later"]);
        eventually("the first registration is on the replica", replicated);
        replica.command::<String>(&["REPLICAOF", "NO", "ONE"]);
        let lost = before.register().await;

        let stamps_from = 1000;
        let mut after = Hand::new(&replica, group, stamps_from);
        let again = after.register().await;
        (again.interval == kept.interval).then_some(())?;
        // The danger: two workers hold this index under this stamp.
        assert_eq!((again.index, again.stamp), (lost.index, lost.stamp));
        assert_eq!(again.stamp, kept.stamp);
        let next = after.in_interval(lost.interval + 1).await?;
        assert_eq!(next.previous_stamp, None, "nobody may rest on a rolled back interval");
        let next = after.in_interval(lost.interval + 2).await?;
        assert!(next.previous_stamp.is_some(), "the one after it is sound");
        Some(())
    })
    .await;
}

/// A server that restarts from an old snapshot lacks the later registrations, and hands out their
/// indices a second time.
#[tokio::test]
async fn an_interval_that_a_restart_rolled_back_is_not_paired() {
    try_both(async |group| {
        let mut server = RedisServer::start();
        let stamps_from = 0;
        let mut hand = Hand::new(&server, group, stamps_from);
        let kept = hand.in_a_new_interval().await?;
        server.command::<String>(&["SAVE"]);
        let lost = hand.register().await;
        server.restart();
        let stamps_from = 1000;
        let mut hand = Hand::new(&server, group, stamps_from);
        let again = hand.register().await;
        (again.interval == kept.interval).then_some(())?;
        assert_eq!((again.index, again.stamp), (lost.index, lost.stamp));
        let next = hand.in_interval(lost.interval + 1).await?;
        assert_eq!(next.previous_stamp, None, "nobody may rest on a rolled back interval");
        Some(())
    })
    .await;
}
