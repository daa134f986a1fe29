//! Tests views and notes across missing privileges, restores and connection problems. The module
//! `leases` compares their content with the reference table.

use n_and_i::partitions::{Note, Proposal, Request, Says, View, ViewReply, ViewRequest};
use n_and_i::{LeaseStore as _, RegistrationError, WorkerId};
use n_and_i_postgres::PostgresRegistry;
use tokio::task::JoinSet;

use super::connections::proxied_pool_of;
use super::owner::{Owner, group};
use super::refusals::refusal;
use super::upgrade::database_with;
use super::{comes_true, execute, waiting_for};

impl Owner {
    pub(crate) async fn view(&self, request: ViewRequest) -> Result<ViewReply, RegistrationError> {
        self.registry.execute_view(&group("", "x"), request).await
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
    pub(crate) async fn assert_publishes(&mut self, number: u64, text: &str) {
        let reply = self.view(self.publish(number, text)).await.unwrap();
        assert_eq!(reply, ViewReply::Published { note: number });
        let (renewed, view) = (self.renew().await, self.read().await);
        assert_eq!(
            (renewed.note, renewed.version, renewed.has),
            (number, Some(view.version), None)
        );
        assert_eq!(view.workers[0].note, Note::new(number, text).ok());
    }
}

#[tokio::test]
async fn a_user_who_may_not_call_a_function_for_notes_is_told_the_grant_and_can_still_read() {
    let (database, admin) = database_with("").await;
    let grants = "GRANT USAGE ON SCHEMA n_and_i TO PUBLIC;
        GRANT ALL ON ALL TABLES IN SCHEMA n_and_i TO PUBLIC";
    let mut owner = Owner::start(&admin).await;
    execute(&admin, grants).await;
    let (_, pool) = database.user().await;
    owner.registry = PostgresRegistry::connect(&pool).await.unwrap();

    let remedy = "GRANT EXECUTE ON ALL ROUTINES IN SCHEMA n_and_i TO worker";
    for function in ["annotate_1", "version_1"] {
        execute(&admin, &format!("REVOKE EXECUTE ON FUNCTION n_and_i.{function} FROM PUBLIC"))
            .await;
        // A request that is not a plain renewal calls both functions.
        owner.request.says = Says::Claims;
        let running = owner.send().await.unwrap_err();
        assert!(matches!(running, RegistrationError::Configuration(_)), "{running:?}");
        for error in [running.to_string(), refusal(&pool).await] {
            assert!(error.contains(function) && error.contains(remedy), "{error}");
        }
        let mut connection = pool.acquire().await.unwrap();
        let view = PostgresRegistry::read_view(&mut connection, &group("", "x")).await.unwrap();
        assert_eq!(view.unwrap().workers[0].partitions.len(), 5);

        execute(&admin, &remedy.replace("worker", "PUBLIC")).await;
        owner.request.says = Says::Stays;
        owner.assert_renews().await;
    }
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
}

#[tokio::test]
async fn a_reader_gets_only_the_version_if_the_changes_are_too_many_or_unknown() {
    let (_database, pool) = database_with("").await;
    let owner = Owner::start(&pool).await;
    let ids: Vec<_> = (2..).map(WorkerId::from_u128).take(ViewRequest::MAX_CHANGED + 1).collect();
    for &id in &ids {
        let mut request = Request::new(id, Says::Stays);
        request.era = owner.request.era;
        owner.registry.execute(&group("", "x"), request).await.unwrap();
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
async fn names_with_quotes_have_a_view_and_a_dropped_schema_has_no_group() {
    let (_database, pool) = database_with("").await;
    let owner = Owner::start(&pool).await;
    for (prefix, name) in [("%'", "b"), ("%'", "a'\\")] {
        let (group, request) =
            (group(prefix, name), Request::new(owner.request.worker, Says::Stays));
        owner.registry.execute(&group, request).await.unwrap();
        let reply = owner.registry.execute_view(&group, ViewRequest::Read).await;
        assert!(matches!(reply, Ok(ViewReply::View(_))), "{reply:?}");
    }
    for removal in ["DELETE FROM n_and_i.groups_1", "DROP SCHEMA n_and_i CASCADE"] {
        execute(&pool, removal).await;
        for request in [owner.publish(1, "a"), ViewRequest::Read, ViewRequest::Version] {
            assert_eq!(owner.view(request).await.unwrap(), ViewReply::NoGroup);
        }
    }
}
