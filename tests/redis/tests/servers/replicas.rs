//! No script writes to a replica, even if it has `replica-read-only no`.

use std::time::Duration;

use n_and_i::partitions::{self, Answer, Note, Proposal, Says, ViewReply, ViewRequest};
use n_and_i::scripts::is_of_another_server;
use n_and_i::{Config, HandOff, LeaseStore, PairStore, RegistrationError, Timing, WorkerId};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, Sharing, WritableReplica, quick_pairs};

use super::refusals::{all, ask};
use super::{group, register};

const WORKER: WorkerId = WorkerId::from_u128(1);

fn start_writable() -> (RedisServer, RedisRegistry) {
    let server = RedisServer::start_with(&["--replica-read-only", "no"]);
    let registry = RedisRegistry::from_client(server.client());
    (server, registry)
}

/// Makes the server a replica of itself. It never syncs, so it keeps its data and its id.
fn demote(server: &RedisServer) {
    server.command::<()>(&["REPLICAOF", "127.0.0.1", &server.port().to_string()]);
}

fn promote(server: &RedisServer) {
    server.command::<()>(&["REPLICAOF", "NO", "ONE"]);
}

fn count_writes(server: &RedisServer) -> u64 {
    let info: redis::InfoDict = server.command(&["INFO", "persistence"]);
    info.get("rdb_changes_since_last_save").unwrap()
}

/// Asserts that the error makes a worker reconnect, and tells its operator what to do.
#[track_caller]
fn assert_refused(error: RegistrationError) {
    let RegistrationError::NotExecuted(cause) = error else { panic!("{error:?}") };
    let text = cause.to_string();
    assert!(is_of_another_server(&text), "{text}");
    assert!(text.contains("connect to its primary"), "{text}");
}

/// Lets `WORKER` join a group with partitions. Returns the group, and a view request of each kind
/// that writes.
async fn join_lease_table(registry: &RedisRegistry) -> (n_and_i::Group, [ViewRequest; 4]) {
    let group = group("table", Duration::from_secs(600), Some(12));
    let mut request = partitions::Request::new(WORKER, Says::Stays);
    let answer = registry.execute(&group, request.clone()).await.unwrap();
    let Answer::NewEra { era, .. } = answer else { panic!("{answer:?}") };
    request.era = Some(era);
    request.number += 1;
    registry.execute(&group, request).await.unwrap();

    let writes = [
        ViewRequest::Publish { worker: WORKER, note: Note::new(1, "first").unwrap() },
        ViewRequest::Report { worker: WORKER, note: Note::new(2, "second").unwrap() },
        ViewRequest::Propose(Proposal::new(0, "plan".into(), None, Vec::new()).unwrap()),
        ViewRequest::Command { era, expected: 0, worker: WORKER, drain: true },
    ];
    (group, writes)
}

/// A replica has its primary's open interval, lease table and replication id, so a writable one
/// could answer like the primary.
#[tokio::test]
async fn a_writable_replica_refuses_every_request_for_a_lease_until_it_is_promoted() {
    let (server, registry) = start_writable();
    for ((running, first, _), (new, ..)) in all("running").into_iter().zip(all("new")) {
        server.command::<()>(&["FLUSHALL"]);
        ask(&registry, &running, first).await.unwrap();
        demote(&server);
        let writes_before = count_writes(&server);
        for group in [&running, &new] {
            assert_refused(ask(&registry, group, first).await.unwrap_err());
            for message in [HandOff::StandBy, HandOff::Announce] {
                let worker = WorkerId::from_u128(2);
                assert_refused(registry.hand_off(group, worker, message).await.unwrap_err());
            }
        }
        assert_eq!(count_writes(&server), writes_before);

        promote(&server);
        ask(&registry, &running, first).await.unwrap();
    }
}

#[tokio::test]
async fn a_writable_replica_shows_the_view_but_stores_no_note_plan_or_command() {
    let (server, registry) = start_writable();
    let (group, writes) = join_lease_table(&registry).await;
    demote(&server);
    let writes_before = count_writes(&server);
    for request in writes.clone() {
        assert_refused(registry.execute_view(&group, request).await.unwrap_err());
    }
    assert_eq!(count_writes(&server), writes_before);
    let reply = registry.execute_view(&group, ViewRequest::Read).await.unwrap();
    assert!(matches!(reply, ViewReply::View(_)), "{reply:?}");

    promote(&server);
    for request in writes {
        let writes_before = count_writes(&server);
        registry.execute_view(&group, request).await.unwrap();
        assert!(count_writes(&server) > writes_before);
    }
}

/// Each failover leaves such a replica behind, and promoting it again would make a second primary.
#[tokio::test]
async fn the_error_of_a_read_only_replica_suggests_no_promotion() {
    let server = RedisServer::start();
    demote(&server);
    let error = register(&RedisRegistry::from_client(server.client())).await.unwrap_err();
    let RegistrationError::NotExecuted(cause) = error else { panic!("{error:?}") };
    assert!(cause.to_string().ends_with("connect to its primary"), "{cause}");
}

/// Redis does not replicate users, so the primary can allow `INFO` while its replica denies it.
#[tokio::test]
async fn a_replica_that_denies_info_serves_no_new_worker_of_a_running_group() {
    let (server, registry) = start_writable();
    register(&registry).await.unwrap();
    let (table, _) = join_lease_table(&registry).await;
    let Ok(ViewReply::View(view)) = registry.execute_view(&table, ViewRequest::Read).await else {
        panic!("no view")
    };
    demote(&server);
    server.command::<()>(&["ACL", "SETUSER", "default", "-info"]);

    let mut errors = vec![register(&registry).await.unwrap_err()];
    let mut request = partitions::Request::new(WorkerId::from_u128(2), Says::Stays);
    request.era = Some(view.era);
    errors.push(registry.execute(&table, request).await.unwrap_err());
    for error in errors {
        assert!(matches!(error, RegistrationError::Configuration(_)), "{error:?}");
        assert!(error.to_string().to_lowercase().contains("info"), "{error}");
    }
}

/// Operators alert on a server's count of errors.
#[tokio::test]
async fn a_running_group_causes_no_errors_on_a_server_without_info() {
    let server = RedisServer::start_with(&["--rename-command", "INFO", "HIDDEN-INFO"]);
    let registry = RedisRegistry::from_client(server.client());
    // The handshake of a new connection can cause errors too.
    let mut connection = server.client().get_connection().unwrap();
    let mut errors = || {
        let statistics: String =
            redis::cmd("HIDDEN-INFO").arg("errorstats").query(&mut connection).unwrap();
        // The first call of each script is answered with NOSCRIPT.
        statistics.lines().find(|line| line.starts_with("errorstat_ERR")).map(str::to_owned)
    };
    // The first requests of a group find out that the server has no id.
    register(&registry).await.unwrap();
    let (table, writes) = join_lease_table(&registry).await;
    let errors_before = errors();

    register(&registry).await.unwrap();
    let pairs = group("by-hand", Timing::MAX_INTERVAL, None);
    for message in [HandOff::StandBy, HandOff::Announce] {
        registry.hand_off(&pairs, WORKER, message).await.unwrap();
    }
    registry.execute(&table, partitions::Request::new(WORKER, Says::Stays)).await.unwrap();
    for request in writes {
        registry.execute_view(&table, request).await.unwrap();
    }
    assert_eq!(errors(), errors_before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pairs_stay_exclusive_and_resume_when_the_primary_becomes_a_writable_replica() {
    fail_over_and_back(&quick_pairs("switchover")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_stay_exclusive_and_resume_when_the_primary_becomes_a_writable_replica() {
    let config = Config::new("switchover", Duration::from_millis(500)).unwrap();
    fail_over_and_back(&config.with_partitions(12).unwrap()).await;
}

/// After each `FAILOVER`, the members are still connected to the former primary, while a new worker
/// reaches the current one.
async fn fail_over_and_back<S: Sharing>(config: &Config<S>) {
    let mut servers = WritableReplica::start();
    let mut group = Group::of(config);
    for _ in 0..2 {
        group.join(S::registry(RedisRegistry::connect(servers.url()).await.unwrap()), config);
    }
    group.settled().await;
    for _ in 0..2 {
        servers.fail_over();
        let newcomer =
            group.join(S::registry(RedisRegistry::connect(servers.url()).await.unwrap()), config);
        group.owns_after(newcomer, 0).await;
        group.check();
        group.settled().await;
    }
}
