//! What a failed statement means for the keys that shared it.

use n_and_i::BoxError;
use sqlx::Error;
use sqlx::postgres::{PgDatabaseError, PgSeverity};

use crate::error::{code, has_class, routine, text};

/// Why a statement failed.
pub(super) struct Failure {
    pub(super) kind: Kind,
    message: String,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// Nothing was stored, because the server refuses one of the keys or values.
    RowRefused,
    /// Nothing was stored, because one of the rows had to wait for another session.
    RowLocked,
    /// Nothing was stored, and a statement with other keys would have failed too.
    NotExecuted,
    /// The statement may have been committed.
    Unknown,
}

impl Failure {
    pub(super) fn before_sending(error: &Error) -> Self {
        Self { kind: Kind::NotExecuted, message: text(error) }
    }

    pub(super) fn after_sending(error: &Error) -> Self {
        Self { kind: classify(error), message: text(error) }
    }

    /// Returns whether the other keys could succeed without the one that is at fault.
    pub(super) fn is_about_a_row(&self) -> bool {
        matches!(self.kind, Kind::RowRefused | Kind::RowLocked)
    }

    pub(super) fn to_error(&self) -> BoxError {
        self.message.as_str().into()
    }
}

fn classify(error: &Error) -> Kind {
    let reply = error.as_database_error().and_then(|error| error.try_downcast_ref());
    // A fatal error ends the session, which can happen just after the commit. Poolers and proxies
    // report a lost server with the classes 08 and XX. 40003 is "statement completion unknown".
    let is_rolled_back = reply.map(PgDatabaseError::severity) == Some(PgSeverity::Error)
        && !has_class(error, &["08", "40003", "57P", "58", "XX"]);
    if !is_rolled_back {
        return Kind::Unknown;
    }
    // A lock timeout or a deadlock.
    if matches!(code(error).as_str(), "55P03" | "40P01") {
        return Kind::RowLocked;
    }
    // A row security policy refuses a row with the same SQLSTATE as a missing privilege, and a
    // trigger's `RAISE` may choose that one too.
    if matches!(routine(error), Some("ExecWithCheckOptions" | "exec_stmt_raise")) {
        return Kind::RowRefused;
    }
    // A trigger can raise any SQLSTATE, so an unknown class counts as a refused row. The classes
    // below concern the whole statement. They cover a read-only server, a missing schema, table or
    // privilege, a lack of resources, and the statement timeout.
    if has_class(error, &["0A", "25", "3F", "42", "53", "55", "57"]) {
        Kind::NotExecuted
    } else {
        Kind::RowRefused
    }
}
