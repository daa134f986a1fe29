//! Tests views and notes across upgrades, missing privileges, restores and connection problems. The
//! module `leases` compares their content with the reference table.

use n_and_i::partitions::{Note, Proposal, Request, Says, View, ViewReply, ViewRequest};
use n_and_i::{RegistrationError, Registry as _, WorkerId};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::FaultProxy;
use sqlx::PgPool;
use tokio::task::JoinSet;

use super::connections::{proxied_pool_of, url};
use super::owner::{Owner, group};
use super::upgrade::{RELEASED_SCHEMA, database_with};
use super::{Database, ask, comes_true, execute, pool, try_to_ask, waiting_for};

impl Owner {
    /// Renews with the statement of release 601fc46, and checks that the reply has that release's
    /// format.
    async fn renew_as_released(&mut self, pool: &PgPool) -> sqlx::Result<()> {
        self.request.number += 1;
        let Request { worker, number, era, revision, .. } = self.request;
        let era = era.unwrap();
        let sql = format!(
            "SELECT n_and_i.renew_1('{{x}}',1000000,5,'{worker}',{number},'{era}',{revision},1)"
        );
        let reply = try_to_ask(pool, &sql).await?;
        let words: Vec<_> = reply.split(' ').collect();
        assert!(matches!(words[..], ["same", _, _, "1"] | ["ok", .., "-", "-"]), "{reply}");
        Ok(())
    }

    async fn view(&self, request: ViewRequest) -> Result<ViewReply, RegistrationError> {
        self.registry.view(&group("", "x"), request).await
    }

    fn publish(&self, number: u64, text: &str) -> ViewRequest {
        ViewRequest::Publish { worker: self.request.worker, note: Note::new(number, text).unwrap() }
    }

    async fn read(&self) -> View {
        let Ok(ViewReply::View(view)) = self.view(ViewRequest::Read).await else {
            panic!("no view")
        };
        *view
    }

    /// Publishes a note, and checks that the next renewal and the view agree on it.
    async fn assert_publishes(&mut self, number: u64, text: &str) {
        let reply = self.view(self.publish(number, text)).await.unwrap();
        assert_eq!(reply, ViewReply::Published { note: number });
        let (renewed, view) = (self.renew().await, self.read().await);
        assert_eq!(
            (renewed.note, renewed.version, renewed.has),
            (number, Some(view.version), None)
        );
        assert_eq!(view.workers[0].note, Note::new(number, text).ok());
    }

    async fn assert_outdated(&mut self) {
        for request in [self.publish(1, "a"), ViewRequest::Read, ViewRequest::Version] {
            let error = self.view(request).await.unwrap_err();
            assert!(matches!(error, RegistrationError::Configuration(_)), "{error}");
            assert!(error.to_string().contains("run PostgresRegistry::SCHEMA"), "{error}");
            assert_eq!(self.renew().await.has, None);
        }
    }
}

/// Returns a released schema, its owner's pool, and the pool of a user with the grants of that
/// release.
pub(crate) async fn released_database() -> (Database, PgPool, PgPool) {
    let (database, admin) = database_with(RELEASED_SCHEMA).await;
    let (user, pool) = database.user().await;
    let grant = format!(
        "GRANT USAGE ON SCHEMA n_and_i TO {user};
        GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA n_and_i TO {user}"
    );
    execute(&admin, &grant).await;
    (database, admin, pool)
}

#[tokio::test]
async fn views_fail_on_an_old_schema_and_work_after_an_upgrade_without_a_grant_or_restart() {
    let (_database, admin, pool) = released_database().await;
    let mut owner = Owner::start(&pool).await;
    owner.assert_outdated().await;
    assert_eq!(owner.registry.groups("").await.unwrap(), ["x"]);

    // Requests are in flight during the upgrade, and their sessions have cached the old row types.
    let installer = admin.clone();
    let upgrade = tokio::spawn(async move {
        let columns = "SELECT count(*)::text FROM pg_attribute WHERE attname = 'note_stamp'";
        while ask(&installer, columns).await == "0" {
            execute(&installer, PostgresRegistry::SCHEMA).await;
        }
    });
    while !upgrade.is_finished() {
        // A slow upgrade holds its table lock for longer than a renewal waits.
        if let Err(error) = owner.renew_as_released(&pool).await {
            assert!(error.to_string().contains("lock timeout"), "{error}");
        }
    }
    upgrade.await.unwrap();
    owner.assert_publishes(1, "a").await;
    owner.renew_as_released(&pool).await.unwrap();

    execute(&admin, RELEASED_SCHEMA).await;
    owner.renew_as_released(&pool).await.unwrap();
    owner.assert_publishes(2, "after a rollback").await;
}

#[tokio::test]
async fn a_running_worker_receives_a_drain_command_after_a_schema_upgrade() {
    let (_database, admin, pool) = released_database().await;
    let mut owner = Owner::start(&pool).await;
    for _ in 0..4 {
        assert_eq!(owner.renew().await.advice.command, None);
    }
    let operator = PostgresRegistry::connect(&admin).await.unwrap();
    let (era, worker) = (owner.request.era.unwrap(), owner.request.worker);
    let drain = ViewRequest::Command { era, expected: 0, worker, drain: true };
    operator.view(&group("", "x"), drain).await.unwrap();
    for _ in 0..4 {
        owner.renew().await;
    }
    assert!(owner.renew().await.advice.command.is_some_and(|command| command.drain));
}

#[tokio::test]
async fn a_user_who_may_not_call_the_functions_for_notes_renews_in_one_round_trip_and_reads() {
    let (database, admin) = database_with(PostgresRegistry::SCHEMA).await;
    let (user, reader) = database.user().await;
    let grants = "GRANT USAGE ON SCHEMA n_and_i TO PUBLIC;
        GRANT ALL ON ALL TABLES IN SCHEMA n_and_i TO PUBLIC;
        REVOKE EXECUTE ON FUNCTION n_and_i.annotate_1, n_and_i.version_1 FROM PUBLIC";
    execute(&admin, grants).await;
    let proxy = FaultProxy::start(database.port());
    let url = url(&proxy, database.name()).replace("postgres@", &format!("{user}@"));
    let mut owner = Owner::start(&pool(&url, 1)).await;
    owner.registry.groups("").await.unwrap();
    let before = proxy.requests();
    for _ in 0..8 {
        owner.assert_renews().await;
        owner.registry.groups("").await.unwrap();
    }
    assert_eq!(proxy.requests() - before, 16);

    let mut connection = reader.acquire().await.unwrap();
    let view = PostgresRegistry::read_view(&mut connection, &group("", "x")).await.unwrap();
    assert_eq!(view.unwrap().workers[0].partitions.len(), 5);
}

#[tokio::test]
async fn a_plan_and_a_command_with_damaged_stamps_are_replaced() {
    let (_database, pool) = database_with("").await;
    let mut owner = Owner::start(&pool).await;
    let damage =
        "UPDATE n_and_i.groups_1 SET plan_stamp = -7, plan_header = 'x', command_stamp = -7";
    execute(&pool, damage).await;
    let (plan, view) = (owner.renew().await.advice.plan, owner.read().await);
    let (expected, worker) = (view.command_stamp, owner.request.worker);
    for write in [
        ViewRequest::Propose(Proposal::new(plan.stamp, "y".into(), None, Vec::new()).unwrap()),
        ViewRequest::Command { era: view.era, expected, worker, drain: true },
    ] {
        let reply = owner.view(write).await;
        assert!(matches!(reply, Ok(ViewReply::Accepted { .. })), "{reply:?}");
    }
}

#[tokio::test]
async fn an_upgrade_during_a_dump_is_completed_afterwards() {
    let (_database, pool) = database_with(RELEASED_SCHEMA).await;
    let mut dump = pool.begin().await.unwrap();
    let lock = "LOCK n_and_i.groups_1, n_and_i.workers_1 IN ACCESS SHARE MODE";
    sqlx::raw_sql(lock).execute(&mut *dump).await.unwrap();
    let mut owner = Owner::start(&pool).await;
    owner.assert_outdated().await;
    dump.commit().await.unwrap();
    owner.assert_publishes(1, "a").await;
    // Release a partition to take the slow path, which has cached the old row types too.
    owner.request.returns = "0".parse().unwrap();
    assert_eq!(owner.renew().await.note, 1);
}

#[tokio::test]
async fn hanging_view_reads_neither_block_a_renewal_nor_make_it_reconnect() {
    let (database, proxy, pool) = proxied_pool_of(1);
    let mut owner = Owner::start(&pool).await;
    owner.assert_publishes(1, &"é".repeat(Note::MAX_LEN / 2)).await;
    // Reads call this function, and plain renewals do not.
    let slow_clock = "CREATE OR REPLACE FUNCTION n_and_i.clock_1() RETURNS bigint LANGUAGE sql
        AS 'SELECT 0::bigint FROM pg_sleep(60)'";
    let admin = database.pool(1);
    execute(&admin, slow_clock).await;
    let read = |owner: Owner| async move { owner.view(ViewRequest::Read).await };
    let mut reads: JoinSet<_> = (0..10).map(|_| read(owner.clone())).collect();
    comes_true(&admin, &waiting_for("PgSleep", "count(*) > 0")).await;
    let (connections, requests) = (proxy.connections(), proxy.requests());
    owner.renew().await;
    assert_eq!((proxy.connections(), proxy.requests()), (connections, requests + 1));
    assert!(reads.try_join_next().is_none());
    reads.shutdown().await;
    database.end_sessions().await;
}

#[tokio::test]
async fn the_view_shows_the_current_owner_and_note_after_stale_rows_are_restored() {
    let (_database, pool) = database_with("").await;
    let mut owner = Owner::start(&pool).await;
    owner.assert_publishes(1, "old").await;
    let dump = "CREATE TABLE workers AS TABLE n_and_i.workers_1; CREATE TABLE groups AS TABLE n_and_i.groups_1";
    execute(&pool, dump).await;
    owner.assert_publishes(2, "new").await;
    let before = owner.read().await;
    let restore = "UPDATE groups SET generation = -1; INSERT INTO n_and_i.groups_1 TABLE groups;
        UPDATE workers SET generation = -1; INSERT INTO n_and_i.workers_1 TABLE workers;
        UPDATE workers SET worker = gen_random_uuid(); INSERT INTO n_and_i.workers_1 TABLE workers";
    execute(&pool, restore).await;
    let mut after = owner.read().await;
    assert_eq!(after.workers.iter().filter(|worker| worker.id == owner.request.worker).count(), 1);
    after.workers.retain(|worker| !worker.partitions.is_empty());
    assert_eq!((after.version, after.workers), (before.version, before.workers));
    assert_eq!(owner.registry.groups("").await.unwrap(), ["x"]);
}

#[tokio::test]
async fn a_reader_gets_only_the_version_if_the_changes_are_too_many_or_unknown() {
    let (_database, pool) = database_with("").await;
    let owner = Owner::start(&pool).await;
    let ids: Vec<_> = (2..).map(WorkerId::from_u128).take(ViewRequest::MAX_CHANGED + 1).collect();
    for &id in &ids {
        let mut request = Request::new(id, Says::Stays);
        request.era = owner.request.era;
        owner.registry.lease(&group("", "x"), request).await.unwrap();
    }
    let View { era, token, version, .. } = owner.read().await;
    let token = token.unwrap();
    let read = |token, ids: &[WorkerId]| {
        owner.view(ViewRequest::ReadChanges { era, token, workers: ids.to_vec() })
    };
    let reply = read(token, &ids[1..]).await.unwrap();
    let ViewReply::Changes { view, .. } = reply else { panic!("{reply:?}") };
    assert_eq!(view.workers.len(), ViewRequest::MAX_CHANGED);
    assert_eq!(read(token, &ids).await.unwrap(), ViewReply::Version(version));
    // The reader has seen a grant that the server has lost since.
    assert_eq!(read(token + 1, &[]).await.unwrap(), ViewReply::Version(version));
}

#[tokio::test]
async fn a_view_reader_reconnects_but_refuses_and_leaves_a_read_only_server() {
    let (database, pool) = database_with("").await;
    let owner = Owner::start(&pool).await;
    let version = owner.read().await.version;
    database.end_sessions().await;
    assert_eq!(owner.read().await.version, version);

    let fence =
        format!("ALTER DATABASE {} SET default_transaction_read_only = on", database.name());
    execute(&database.pool(1), &fence).await;
    database.end_sessions().await;
    let error = owner.view(ViewRequest::Version).await.unwrap_err();
    assert!(error.to_string().contains("connect to the primary"), "{error}");

    // Only new sessions are writable again.
    let unfence = fence.replace("= on", "= off");
    execute(&database.pool(1), &format!("SET transaction_read_only = off; {unfence}")).await;
    assert_eq!(owner.read().await.version, version);
}

#[tokio::test]
async fn groups_are_listed_by_prefix_and_a_dropped_schema_has_none() {
    let (_database, pool) = database_with("").await;
    let owner = Owner::start(&pool).await;
    for (prefix, name) in [("%'", "b"), ("%'", "a'\\"), ("%'more", "c")] {
        let (group, request) =
            (group(prefix, name), Request::new(owner.request.worker, Says::Stays));
        owner.registry.lease(&group, request).await.unwrap();
        let reply = owner.registry.view(&group, ViewRequest::Read).await;
        assert!(matches!(reply, Ok(ViewReply::View(_))), "{reply:?}");
    }
    assert_eq!(owner.registry.groups("%'").await.unwrap(), ["a'\\", "b"]);
    for removal in ["DELETE FROM n_and_i.groups_1", "DROP SCHEMA n_and_i CASCADE"] {
        execute(&pool, removal).await;
        for request in [owner.publish(1, "a"), ViewRequest::Read, ViewRequest::Version] {
            assert_eq!(owner.view(request).await.unwrap(), ViewReply::NoGroup);
        }
        assert_eq!(owner.registry.groups("").await.unwrap(), [""; 0]);
    }
}
