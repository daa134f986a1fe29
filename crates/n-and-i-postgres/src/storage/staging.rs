//! Sends the values of a save ahead of its statement, to keep them out of the server's log.
//!
//! The server logs the whole text of a message that fails or is slow. So a save takes two messages.
//! The first begins a transaction, and puts the values into a setting of that transaction. It waits
//! for nothing and does not parse the JSON, so it has no reason to fail. The second reads the
//! setting, stores the values and commits.
//!
//! All locks are taken and released within the second message, so a worker that freezes between the
//! two blocks no other session. Bound parameters would not do: they take more round trips, and the
//! locks would be held between those.

use sqlx::postgres::PgDatabaseError;
use sqlx::{Error, PgConnection};

use super::table::{REPLY_TIMEOUT, array, fetch};
use crate::error::{code, reply};
use crate::timeout::within;

/// The staged values, as an SQL array. The subquery makes the server parse them only once, and not
/// while it plans the statement.
pub(super) const VALUES: &str = "(SELECT current_setting('n_and_i.values')::json[])";

/// Returns a statement that stages these JSON texts until its transaction ends. It selects no row.
pub(super) fn statement<'a>(values: impl Iterator<Item = &'a str>) -> String {
    let values = array("text", values.map(Some));
    format!("SELECT WHERE set_config('n_and_i.values', {values}::text, true) IS NULL; ")
}

/// Begins a transaction, and runs `staging` in it.
///
/// If the second message does not follow, the server ends the session. Otherwise a frozen worker
/// would occupy one of a pooler's server connections for ever. This limit does not cover the wait
/// for [`roll_back`], because an error undoes the transaction's settings. A savepoint would keep
/// them, but each save would then use up two transaction ids.
pub(super) async fn begin(connection: &mut PgConnection, staging: &str) -> sqlx::Result<()> {
    let sql = format!("BEGIN; SET LOCAL idle_in_transaction_session_timeout = '5s'; {staging}");
    within(REPLY_TIMEOUT, "reply", fetch(connection, &sql)).await.flatten().map(drop)
}

/// Makes sure that no transaction is open after the second message has failed. `has_rows` says
/// whether the save's result rows have arrived. If this fails, the connection must be closed.
pub(super) async fn roll_back(connection: &mut PgConnection, has_rows: bool) -> sqlx::Result<()> {
    // An error skips the `COMMIT`, and leaves the transaction open. But an error after the rows
    // usually comes from the commit itself, which has then ended the transaction. A bare `ROLLBACK`
    // would make both the server and sqlx log a warning. If the transaction is open after all, the
    // `BEGIN` fails.
    let sql = if has_rows { "BEGIN; ROLLBACK" } else { "ROLLBACK" };
    within(REPLY_TIMEOUT, "reply", sqlx::raw_sql(sql).execute(connection)).await.flatten().map(drop)
}

/// Returns whether PgBouncer has refused the transaction, because it runs in statement mode. It uses
/// one SQLSTATE for many causes, so only the message tells.
pub(super) fn is_refused(error: &Error) -> bool {
    reply(error).map_or("", PgDatabaseError::message).contains("statement pooling mode")
}

/// Returns whether the server has ended the session, because the second message came too late.
pub(super) fn has_expired(error: &Error) -> bool {
    code(error) == "25P03"
}
