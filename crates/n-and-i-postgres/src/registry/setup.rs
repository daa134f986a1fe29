//! Checks a database, and creates or upgrades the schema.

use sqlx::{AssertSqlSafe, Error, PgConnection, Row};

use super::TARGET;
use super::probe::probe;
use crate::error::{self, ConnectError};
use crate::schema;
use crate::transaction::LOCAL_COMMIT;

/// What the setup has learnt about the database. It determines the SQL of later requests.
pub(super) struct Prepared {
    pub(super) is_strict: bool,
}

/// Prepares the database for workers.
pub(super) async fn run(connection: &mut PgConnection) -> Result<Prepared, ConnectError> {
    let is_strict = inspect(connection).await?;
    match probe(connection).await {
        Ok(()) => upgrade(connection).await?,
        Err(failure) if error::is_incomplete(&failure) => complete(connection, &failure).await?,
        Err(failure) => return Err(ConnectError::refused(failure)),
    }
    Ok(Prepared { is_strict })
}

/// Repairs a schema that was dropped, or replaced by an older one, while workers were running.
/// `failure` is the error that has revealed this. Fails if an incompatible version of this crate has
/// created its own tables in the meantime.
pub(super) async fn repair(
    connection: &mut PgConnection,
    failure: &Error,
) -> Result<(), ConnectError> {
    inspect(connection).await?;
    complete(connection, failure).await
}

/// Returns whether the default isolation level differs from `READ COMMITTED`.
///
/// Fails if the database has the tables of an incompatible version of this crate, because the
/// workers of that version and ours would not see each other.
pub(super) async fn inspect(connection: &mut PgConnection) -> Result<bool, ConnectError> {
    const QUERY: &str =
        "SELECT current_setting('default_transaction_isolation') <> 'read committed',
        (SELECT min(relname::text) FROM pg_class WHERE relnamespace = to_regnamespace('n_and_i')
            AND relname ~ '^groups_[0-9]+$' AND relname <> 'groups_1')";
    let found = async {
        let message = AssertSqlSafe(format!("{LOCAL_COMMIT}{QUERY}"));
        let row = sqlx::raw_sql(message).fetch_one(connection).await?;
        Ok((row.try_get::<bool, _>(0)?, row.try_get::<Option<String>, _>(1)?))
    };
    let (is_strict, other) = found.await.map_err(ConnectError::refused)?;
    match other {
        Some(table) => Err(ConnectError::OtherVersion { table }),
        None => Ok(is_strict),
    }
}

/// Upgrades the functions if they have an older revision.
async fn upgrade(connection: &mut PgConnection) -> Result<(), ConnectError> {
    let outdated = schema::outdated_revision(connection).await.map_err(ConnectError::refused)?;
    let Some(revision) = outdated else { return Ok(()) };
    schema::upgrade(connection).await.map_err(|source| ConnectError::outdated(revision, source))
}

/// Adds the table, function or column that `failure` reports as missing, and upgrades the functions.
async fn complete(connection: &mut PgConnection, failure: &Error) -> Result<(), ConnectError> {
    if error::is_missing_column(failure) {
        // Every worker can retry this for as long as a dump runs. Replacing current functions each
        // time would bloat the catalog, because the dump also keeps dead rows from being removed.
        upgrade(connection).await?;
        schema::add_note_columns(connection).await.map_err(ConnectError::refused)?;
    } else if let Err(source) = schema::create(connection).await {
        // Ask for the revision only now. On a slow link, the worker may give up on its request
        // after very few round trips, and the DDL must have been sent by then.
        return Err(match schema::outdated_revision(connection).await {
            Ok(Some(revision)) => ConnectError::outdated(revision, source),
            _ => ConnectError::not_created(source),
        });
    }

    // The SQL skips the columns without an error, if the tables are locked or belong to another
    // role. Only in the first case can a retry help.
    let Err(source) = probe(connection).await else { return Ok(()) };
    if error::is_missing_column(&source)
        && !schema::owns_tables(connection).await.map_err(ConnectError::refused)?
    {
        return Err(ConnectError::outdated(schema::REVISION, source));
    }
    Err(ConnectError::refused(source))
}

/// Logs the SQL that upgrades the schema, if `error` says that this user cannot. The SQL is too long
/// for an error message, and a user of the command line has no other way to get it.
pub(super) fn warn_if_outdated(error: &ConnectError) {
    const REMEDY: &str = "as the owner of the schema n_and_i, run the SQL in this warning's `sql` field, \
        which is the text of PostgresRegistry::SCHEMA";
    let ConnectError::Outdated { revision: installed, source, sql } = error else { return };
    let expected = schema::REVISION;
    let error = error::text(source);
    tracing::warn!(target: TARGET, installed, expected, error, remedy = REMEDY, %sql, "PostgreSQL schema is outdated");
}
