//! The schemas that releases have installed, and a worker that can use any of them.

use n_and_i::WorkerId;
use n_and_i::partitions::{Request, Says};
use sqlx::PgPool;

use super::{ask, try_to_ask};

/// Has neither the functions nor the columns for notes.
pub(crate) const REVISION_1: &str = concat!(
    include_str!("../../stored/schema/tables.sql"),
    include_str!("../../stored/schema/functions.sql")
);
pub(crate) const REVISION_5: &str = include_str!("../../stored/schema/869f397.sql");
pub(crate) const REVISION_6: &str = include_str!("../../stored/schema/e2be5b0.sql");
pub(crate) const REVISION_7: &str = include_str!("../../stored/schema/bb351fdb.sql");
/// Has the routines of [`REVISION_8`], in another text.
pub(crate) const REVISION_8_FIRST_TEXT: &str = include_str!("../../stored/schema/bd156259.sql");
pub(crate) const REVISION_8: &str = include_str!("../../stored/schema/a8f72b1e.sql");

/// A worker that calls `renew_1`, which every revision has. Unlike a registry, it never upgrades the
/// schema.
pub(crate) struct SqlWorker {
    /// The first arguments of `renew_1`: the group's name, interval and number of partitions.
    pub(crate) group: &'static str,
    /// The latest request, with the revision of its answer.
    pub(crate) request: Request,
}

impl SqlWorker {
    /// The group of [`Owner`](super::owner::Owner).
    pub(crate) const GROUP_X: &str = "'{x}', 1000000, 5";

    /// Creates a group, and takes all of its partitions.
    pub(crate) async fn start(pool: &PgPool, group: &'static str) -> Self {
        let mut request = Request::new(WorkerId::from_u128(1), Says::Stays);
        let Request { worker, number, .. } = request;
        let first = format!("SELECT n_and_i.renew_1({group}, '{worker}', {number}, '', 0, 0)");
        let reply = ask(pool, &first).await;
        request.era = Some(reply.split(' ').nth(1).unwrap().parse().expect(&reply));
        request.over = 1;
        let mut worker = Self { group, request };
        let grant = worker.send(pool).await.unwrap();
        worker.request.revision = grant.split(' ').nth(2).unwrap().parse().expect(&grant);
        assert!(grant.starts_with("ok ") && !grant.ends_with('-'), "{grant}");
        worker
    }

    /// Renews the lease, and asserts that the partitions have not changed.
    pub(crate) async fn renew(&mut self, pool: &PgPool) -> sqlx::Result<()> {
        let reply = self.send(pool).await?;
        let words: Vec<_> = reply.split(' ').collect();
        assert!(matches!(words[..], ["same", _, _, "1"] | ["ok", .., "-", "-"]), "{reply}");
        Ok(())
    }

    async fn send(&mut self, pool: &PgPool) -> sqlx::Result<String> {
        self.request.number += 1;
        let Request { worker, number, era, revision, over, .. } = self.request;
        let (group, era) = (self.group, era.unwrap());
        let sql = format!(
            "SELECT n_and_i.renew_1({group}, '{worker}', {number}, '{era}', {revision}, {over})"
        );
        try_to_ask(pool, &sql).await
    }
}
