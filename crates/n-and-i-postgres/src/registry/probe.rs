//! A trial request, which shows whether a connection can serve workers.

use sqlx::{AssertSqlSafe, PgConnection};

use crate::error::is_incomplete;
use crate::transaction::dry_run;

/// Runs a worker's request and rolls it back.
///
/// The server answers a worker's first request without reading any note. So a second statement
/// annotates a made-up renewal, which needs the functions and the columns for notes.
pub(crate) async fn probe(connection: &mut PgConnection) -> sqlx::Result<()> {
    const REQUEST: &str = "SELECT n_and_i.serve_renewal_1(
            '', 1, 1, '00000000-0000-0000-0000-000000000000', 1, '', 0, 0, false, false);
        SELECT n_and_i.annotate_1('', '00000000-0000-0000-0000-000000000000', 'ok ')";
    sqlx::raw_sql(AssertSqlSafe(dry_run(REQUEST))).execute(connection).await.map(drop)
}

/// Rejects a new connection that leads to a replica, or whose user lacks privileges.
pub(crate) async fn verify(mut connection: PgConnection) -> sqlx::Result<PgConnection> {
    match probe(&mut connection).await {
        // A missing or incomplete schema is no reason to reject the connection, because the first
        // request that fails repairs it.
        Err(error) if !is_incomplete(&error) => Err(error),
        _ => Ok(connection),
    }
}
