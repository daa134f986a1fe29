//! The SQL that is sent before or after a statement, in the same message. Each message runs as one
//! implicit transaction, which works in every mode of a pooler.
//!
//! None of this SQL may set `READ WRITE`. Operators fence an old primary with
//! `default_transaction_read_only`, and `READ WRITE` would override that.

/// Keeps a commit from waiting for a synchronous standby while it holds the group's lock. A leading
/// `SET` also makes a proxy that splits reads from writes choose the primary.
pub(crate) const LOCAL_COMMIT: &str = "SET LOCAL synchronous_commit = local; ";

/// Prevents serialization failures. This adds about a tenth to the cost of a request, so renewals
/// include it only if the default isolation level is stricter.
pub(crate) const READ_COMMITTED: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; ";

/// Limits the wait for a table lock. Without a limit, each abandoned request would occupy a server
/// connection until the lock is free.
///
/// Lease requests do not need this, because their SQL functions set the same timeout.
pub(crate) const LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '1s'; ";

/// Fails on a server that is fenced as read-only, and does not lock any row. Without it, a reader
/// that is still connected to the old server after a cut-over would keep seeing the old owners.
pub(crate) const REQUIRE_PRIMARY: &str = "SELECT FROM n_and_i.groups_1 WHERE false FOR SHARE; ";

/// Returns a message that runs `statement` and rolls it back.
///
/// `BEGIN` deliberately comes after the statement. In PostgreSQL, a `BEGIN` within a message makes
/// the statements before it part of its transaction, so `ROLLBACK` undoes them too. If `BEGIN` came
/// first, an error in the statement would skip the `ROLLBACK`, and leave the transaction open.
pub(crate) fn dry_run(statement: &str) -> String {
    format!("{READ_COMMITTED}{statement}; BEGIN; ROLLBACK")
}
