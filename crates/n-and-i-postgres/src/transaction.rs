//! What surrounds each statement. Every message is one implicit transaction, which all modes of a
//! pooler accept.
//!
//! Nothing here says `READ WRITE`, because operators fence an old primary with
//! `default_transaction_read_only`.

/// Keeps a commit from waiting for a synchronous standby while it holds the group's lock. A leading
/// `SET` also makes a proxy that splits reads from writes choose the primary.
pub(crate) const LOCAL_COMMIT: &str = "SET LOCAL synchronous_commit = local; ";

/// Prevents serialization failures. Costs a tenth of a request, so renewals send it only where the
/// default is stricter.
pub(crate) const READ_COMMITTED: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; ";

/// Limits the wait for a table lock. The functions set this too, but before revision 4 a session
/// locks the tables when it compiles `lease_1`. Without a limit, each abandoned request would keep
/// a server connection until the lock is free.
pub(crate) const LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '1s'; ";

/// Fails on a fenced server, where a reader would otherwise keep seeing the owners from before a
/// cut-over. It locks no row.
pub(crate) const REQUIRE_PRIMARY: &str = "SELECT FROM n_and_i.groups_1 WHERE false FOR SHARE; ";

/// Returns a message that runs `statement` and rolls it back.
///
/// In PostgreSQL, a `BEGIN` within a message makes the statements before it part of its
/// transaction, so `ROLLBACK` undoes them too. If `BEGIN` came first, an error would skip the
/// `ROLLBACK` and leave the transaction open.
pub(crate) fn dry_run(statement: &str) -> String {
    format!("{READ_COMMITTED}{statement}; BEGIN; ROLLBACK")
}
