//! The scripts of a release and the current ones serve one group. `tests/released/tests/balancing`
//! adds that release's planner and driver.

use std::time::Duration;

use n_and_i::partitions::{self, Says, ViewReply, ViewRequest};
use n_and_i::scripts::{self, Answer, Call, Client};
use n_and_i::{
    Config, Group as Named, HandOff, HandOffReply, Left, Registered, RegistrationError, Registry,
    Request, WorkerId,
};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Group, RedisServer, Sharing, check_placement, check_routing};
use n_and_i_tokio::{discover, gateway};
use redis::Script;
use redis::aio::MultiplexedConnection;

const LEASES_869F397: &str = include_str!("../../../../released/scripts/leases-869f397.lua");
// The lease script and the view script of `bbe39788` differ from the earlier ones only in comments.
const LEASES_E2BE5B0: &str = include_str!("../../../../released/scripts/leases-e2be5b0.lua");
const LEASES_BB351FDB: &str = include_str!("../../../../released/scripts/leases-bb351fdb.lua");
const LEASES_BD156259: &str = include_str!("../../../../released/scripts/leases-bd156259.lua");
const VIEW_869F397: &str = include_str!("../../../../released/scripts/view-869f397.lua");
// `bd156259` has this one too.
const VIEW_BB351FDB: &str = include_str!("../../../../released/scripts/view-bb351fdb.lua");
// `e2be5b0` has this one too.
const PAIRS_869F397: &str = include_str!("../../../../released/scripts/pairs-869f397.lua");
// `bb351fdb` and `bd156259` have this one too.
const PAIRS_BBE39788: &str = include_str!("../../../../released/scripts/pairs-bbe39788.lua");
const HAND_OFF: &str = include_str!("../../../../released/scripts/hand-off-869f397.lua");

/// The scripts in which the releases differ.
#[derive(Clone, Copy)]
struct Release {
    lease_script: &'static str,
    view_script: &'static str,
    pairs_script: &'static str,
    writes_receipts: bool,
}

const OF_869F397: Release = Release {
    lease_script: LEASES_869F397,
    view_script: VIEW_869F397,
    pairs_script: PAIRS_869F397,
    writes_receipts: false,
};
const OF_E2BE5B0: Release = Release { lease_script: LEASES_E2BE5B0, ..OF_869F397 };
const OF_BBE39788: Release =
    Release { pairs_script: PAIRS_BBE39788, writes_receipts: true, ..OF_E2BE5B0 };
const OF_BB351FDB: Release =
    Release { lease_script: LEASES_BB351FDB, view_script: VIEW_BB351FDB, ..OF_BBE39788 };
/// `b2d9f061`, `0d7ad4a9`, `2e2fd77b` and `72483f01` released the same scripts, byte for byte.
const OF_BD156259: Release = Release { lease_script: LEASES_BD156259, ..OF_BB351FDB };

/// A registry that runs the released scripts.
#[derive(Clone)]
struct Released {
    connection: MultiplexedConnection,
    release: Release,
}

impl Released {
    fn client(&self, script: &'static str) -> Substitute {
        Substitute { connection: self.connection.clone(), script }
    }
}

/// A client that runs its own script in place of the current one.
struct Substitute {
    connection: MultiplexedConnection,
    script: &'static str,
}

impl Client for Substitute {
    async fn run(
        &mut self,
        _: &'static str,
        _: &'static str,
        call: &Call,
    ) -> Result<Answer, RegistrationError> {
        let mut eval = redis::cmd("EVAL");
        eval.arg(self.script).arg(1).arg(&call.key).arg(&call.arguments);
        let reply = eval.query_async(&mut self.connection).await;
        reply.map(Answer::Text).map_err(|error| RegistrationError::Unknown(error.into()))
    }
}

impl Registry for Released {
    fn kind(&self) -> &'static str {
        "released"
    }

    fn keeps_leases(&self) -> bool {
        true
    }

    async fn lease(
        &self,
        group: &Named,
        request: partitions::Request,
    ) -> Result<partitions::Answer, RegistrationError> {
        scripts::lease(&mut self.client(self.release.lease_script), group, &request).await
    }

    async fn view(
        &self,
        group: &Named,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        scripts::view(&mut self.client(self.release.view_script), group, &request).await
    }

    fn recognizes_repeats(&self) -> bool {
        self.release.writes_receipts
    }

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        scripts::register(&mut self.client(self.release.pairs_script), &request).await
    }

    async fn hand_off(
        &self,
        group: &Named,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        scripts::hand_off(&mut self.client(HAND_OFF), group, worker, message).await
    }

    async fn release(&self, group: &Named, worker: WorkerId, left: Left) {
        scripts::release(&mut self.client(HAND_OFF), group, worker, left).await;
    }
}

async fn start(release: Release) -> (RedisServer, Released, RedisRegistry) {
    let server = RedisServer::start();
    let connection = server.client().get_multiplexed_async_connection().await.unwrap();
    let released = Released { connection, release };
    let current = RedisRegistry::from_client(server.client());
    (server, released, current)
}

/// The hashes are the constants in the source of the releases.
#[test]
fn the_frozen_scripts_are_those_of_the_release() {
    for (script, sha1) in [
        (LEASES_869F397, "748000fcac6c7cd4d6b75afac5365174b886b4ed"),
        (LEASES_E2BE5B0, "127b41f0f94a6460f67fd4021a1341d7af63e57b"),
        (LEASES_BB351FDB, "8b3c01f7a030766747566282fe929f4d03243d5e"),
        (LEASES_BD156259, "c2010fbc118c77fd2a86ae5d7b13acfcbdce85ef"),
        (VIEW_869F397, "3d4e32850f792d33e74c652c774437fb41c9794d"),
        (VIEW_BB351FDB, "b3722bf7ee84bceaba3fe167888ac383851efb62"),
        (PAIRS_869F397, "a18c4a42a9719f6705690c3ff48c86ece7040792"),
        (PAIRS_BBE39788, "9a3caabf4f221e4d02bebb2930a64e2141b759fc"),
        (HAND_OFF, "cb82684d6862bc484a464e1d8dee9506798d0637"),
    ] {
        assert_eq!(Script::new(script).get_hash(), sha1);
    }
}

/// Replaces three released workers one by one, and then rolls back. The group settles after each
/// step.
async fn upgrade_and_roll_back<S: Sharing>(release: Release, config: Config<S>) {
    let (_server, released, current) = start(release).await;
    let mut group = Group::of(&config);
    for _ in 0..3 {
        group.join(released.clone(), &config);
    }
    group.settled().await;
    for worker in 0..6 {
        if worker < 3 {
            group.join(current.clone(), &config);
        } else {
            group.join(released.clone(), &config);
        }
        group.leave(worker).await;
        group.settled().await;
    }
    group.check();
}

fn config() -> Config {
    Config::new("versions", Duration::from_millis(500)).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_pairs_is_upgraded_and_rolled_back() {
    // The wide gap tolerates delays on a busy machine.
    upgrade_and_roll_back(OF_E2BE5B0, config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_pairs_and_receipts_is_upgraded_and_rolled_back() {
    upgrade_and_roll_back(OF_BBE39788, config().with_gap(0.4).unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_with_max_partitions_is_upgraded_and_rolled_back() {
    let config = config().with_partitions(12).unwrap().with_max_partitions(4).unwrap();
    upgrade_and_roll_back(OF_E2BE5B0, config).await;
}

/// Only groups of over 32 workers read the log `grants`, so the groups in this file never do.
#[tokio::test]
async fn released_and_current_scripts_read_each_others_entries_in_the_grant_log() {
    let (_server, released, current) = start(OF_BB351FDB).await;
    let config = Config::new("versions", Duration::from_secs(600)).unwrap();
    let config = config.with_partitions(12).unwrap();
    let group = config.group();
    let mut request = partitions::Request::new(WorkerId::from_u128(0), Says::Stays);
    let answer = released.lease(group, request.clone()).await.unwrap();
    let partitions::Answer::NewEra { era, number, .. } = answer else { panic!("{answer:?}") };
    request.era = Some(era);
    request.over = number;
    // A worker's first request in an era gets a new token.
    let mut join = |worker| {
        request.worker = WorkerId::from_u128(worker);
        request.number += 1;
        request.clone()
    };

    released.lease(group, join(0)).await.unwrap();
    let reply = current.view(group, ViewRequest::Read).await.unwrap();
    let ViewReply::View(before) = reply else { panic!("{reply:?}") };
    current.lease(group, join(1)).await.unwrap();
    released.lease(group, join(2)).await.unwrap();
    current.lease(group, join(3)).await.unwrap();

    let read = ViewRequest::ReadChanges { era, token: before.token.unwrap(), workers: Vec::new() };
    for reply in [released.view(group, read.clone()).await, current.view(group, read).await] {
        let Ok(ViewReply::Changes { view, .. }) = reply else { panic!("{reply:?}") };
        let mut changed: Vec<_> = view.workers.iter().map(|worker| worker.id.as_u128()).collect();
        changed.sort_unstable();
        assert_eq!(changed, [1, 2, 3]);
    }
}

async fn check_mixed_placement(release: Release) {
    let (server, released, current) = start(release).await;
    let join = |index, config| match index {
        1 => discover(released.clone(), config).unwrap(),
        _ => discover(current.clone(), config).unwrap(),
    };
    check_placement(join, || server.command(&["FLUSHALL"]));
}

async fn check_mixed_routing(release: Release) {
    let (server, released, current) = start(release).await;
    check_routing(
        |index, config| match index {
            1 => discover(released.clone(), config).unwrap(),
            _ => discover(current.clone(), config).unwrap(),
        },
        |config| gateway(released.clone(), config).unwrap(),
        || server.command(&["FLUSHALL"]),
    );
}

macro_rules! groups_with_partitions {
    ($module:ident, $release:expr) => {
        mod $module {
            use super::*;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_group_balanced_by_count_is_upgraded_and_rolled_back() {
                upgrade_and_roll_back($release, config().with_partitions(12).unwrap()).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn a_group_balanced_by_load_is_upgraded_and_rolled_back() {
                let config = config().with_partitions(12).unwrap().with_load_balancing();
                upgrade_and_roll_back($release, config).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "long run in real time"]
            async fn partitions_are_reassigned_on_uneven_load_a_drain_or_a_worker_failure() {
                check_mixed_placement($release).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn workers_and_a_released_gateway_find_the_owners() {
                check_mixed_routing($release).await;
            }
        }
    };
}

groups_with_partitions!(of_869f397, OF_869F397);
groups_with_partitions!(of_e2be5b0, OF_E2BE5B0);
groups_with_partitions!(of_bb351fdb, OF_BB351FDB);
groups_with_partitions!(of_bd156259, OF_BD156259);
