//! Installs the schema and upgrades it in place.
//!
//! To ship a change to any of the SQL files, raise both [`REVISION`] and the constant
//! `schema_revision` in the function `lease_1`, which is in `schema/functions/main.sql`.
//!
//! The SQL must stay idempotent, and must keep working for older workers. It must never wait long
//! for a table lock, because renewals would queue behind it.

use sqlx::{AssertSqlSafe, PgConnection, Row};

use crate::transaction::{LOCAL_COMMIT, READ_COMMITTED};

/// All of the schema's SQL except the tables. This is a macro because `concat!` does not accept
/// constants.
macro_rules! routines {
    () => {
        concat!(
            include_str!("schema/functions/prelude.sql"),
            include_str!("schema/functions/sets.sql"),
            include_str!("schema/functions/storage.sql"),
            include_str!("schema/functions/era.sql"),
            include_str!("schema/functions/assignment.sql"),
            include_str!("schema/functions/membership.sql"),
            include_str!("schema/functions/expiry.sql"),
            include_str!("schema/functions/main.sql"),
            include_str!("schema/functions/renewal.sql"),
            include_str!("schema/notes.sql"),
            include_str!("schema/advice.sql"),
            include_str!("schema/install.sql")
        )
    };
}

/// The complete schema: tables, then functions.
pub(crate) const SQL: &str = concat!(include_str!("schema/tables.sql"), routines!());

/// The revision of the functions.
pub(crate) const REVISION: i32 = 8;

/// Selects the installed revision. The result is 0 if the functions are missing, and 1 if they have
/// no revision number.
///
/// The number is read from the source code of `lease_1`. It therefore stays correct even if someone
/// replaces the functions by running an older release's SQL.
pub(crate) const INSTALLED: &str = "SELECT coalesce(max(coalesce(
        substring(prosrc FROM 'schema_revision CONSTANT int := ([0-9]+)')::int, 1)), 0)
    FROM pg_proc WHERE pronamespace = to_regnamespace('n_and_i') AND proname = 'lease_1'";

/// The advisory lock that every release takes for DDL: `n-and-i` in ASCII.
pub(crate) const LOCK: i64 = 0x006e_2d61_6e64_2d69;

/// Returns whether a result of [`INSTALLED`] is an older revision than ours.
pub(crate) fn is_outdated(installed: i32) -> bool {
    (1..REVISION).contains(&installed)
}

/// Returns the installed revision if it is older than ours.
pub(crate) async fn outdated_revision(connection: &mut PgConnection) -> sqlx::Result<Option<i32>> {
    let message = AssertSqlSafe(format!("{LOCAL_COMMIT}{INSTALLED}"));
    let installed = sqlx::raw_sql(message).fetch_one(connection).await?.try_get(0)?;
    if is_outdated(installed) { Ok(Some(installed)) } else { Ok(None) }
}

/// Creates whatever is missing, and replaces the functions.
pub(crate) async fn create(connection: &mut PgConnection) -> sqlx::Result<()> {
    execute(connection, up_to(REVISION, SQL)).await
}

/// Replaces the functions of an older revision.
pub(crate) async fn upgrade(connection: &mut PgConnection) -> sqlx::Result<()> {
    execute(connection, upgrade_sql()).await
}

/// Returns the message that [`upgrade`] sends. Its reply has one row.
pub(crate) fn upgrade_sql() -> String {
    up_to(REVISION - 1, routines!())
}

/// Adds the columns for notes, which an installation or upgrade skips if the tables are locked. This
/// skips them too if the tables are still locked, or if the user does not own the tables.
pub(crate) async fn add_note_columns(connection: &mut PgConnection) -> sqlx::Result<()> {
    let message = format!("{READ_COMMITTED}{LOCAL_COMMIT}CALL n_and_i.add_note_columns_1()");
    execute(connection, message).await
}

/// Returns whether the user has the privileges of the tables' owner, and so may add columns.
pub(crate) async fn owns_tables(connection: &mut PgConnection) -> sqlx::Result<bool> {
    const QUERY: &str = "SELECT bool_and(pg_has_role(relowner, 'USAGE')) FROM pg_class
        WHERE oid IN ('n_and_i.groups_1'::regclass, 'n_and_i.workers_1'::regclass)";
    let message = AssertSqlSafe(format!("{LOCAL_COMMIT}{QUERY}"));
    sqlx::raw_sql(message).fetch_one(connection).await?.try_get(0)
}

/// Returns a message that runs `sql` in one transaction, unless the installed revision is above
/// `revision`. The revision is checked while holding the advisory lock, because workers of several
/// releases may start at once.
fn up_to(revision: i32, sql: &str) -> String {
    format!(
        "{READ_COMMITTED}{LOCAL_COMMIT}SET LOCAL lock_timeout = '5s'; SELECT pg_advisory_xact_lock({LOCK});
        DO $guard$ BEGIN IF ({INSTALLED}) <= {revision} THEN EXECUTE $ddl${sql}$ddl$; END IF; END $guard$"
    )
}

async fn execute(connection: &mut PgConnection, message: String) -> sqlx::Result<()> {
    sqlx::raw_sql(AssertSqlSafe(message)).execute(connection).await.map(drop)
}
