//! A trial request, which shows whether a connection can serve workers.

use sqlx::{AssertSqlSafe, PgConnection};

use crate::error::is_missing;
use crate::transaction::dry_run;

/// Runs a worker's request and rolls it back.
pub(crate) async fn probe(connection: &mut PgConnection) -> sqlx::Result<()> {
    const REQUEST: &str =
        "SELECT n_and_i.renew_1('', 1, 1, '00000000-0000-0000-0000-000000000000', 1, '', 0, 0)";
    sqlx::raw_sql(AssertSqlSafe(dry_run(REQUEST))).execute(connection).await.map(drop)
}

/// Rejects a new connection that leads to a replica, or whose user lacks privileges.
pub(crate) async fn verify(mut connection: PgConnection) -> sqlx::Result<PgConnection> {
    match probe(&mut connection).await {
        // A missing schema is no reason to reject the connection: the next request recreates it.
        Err(error) if !is_missing(&error) => Err(error),
        _ => Ok(connection),
    }
}
