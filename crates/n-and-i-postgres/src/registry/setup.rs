//! Checks a database, and creates or upgrades the schema.

use sqlx::{AssertSqlSafe, PgConnection, Row};

use super::TARGET;
use super::probe::probe;
use crate::error::{self, ConnectError};
use crate::schema;
use crate::transaction::LOCAL_COMMIT;

/// What the setup has learnt about the database. It determines the SQL of later requests.
pub(super) struct Prepared {
    pub(super) is_strict: bool,
    pub(super) is_outdated: bool,
}

/// Prepares the database for workers.
pub(super) async fn run(connection: &mut PgConnection) -> Result<Prepared, ConnectError> {
    let is_strict = inspect(connection).await?;
    if let Err(missing) = probe(connection).await {
        if !error::is_missing(&missing) {
            return Err(ConnectError::refused(missing));
        }
        schema::create(connection).await.map_err(ConnectError::not_created)?;
        probe(connection).await.map_err(ConnectError::refused)?;
    }
    let is_current = upgrade(connection).await?;
    Ok(Prepared { is_strict, is_outdated: !is_current })
}

/// Recreates a schema that was dropped while workers were running. Fails if an incompatible version
/// of this crate has created its own tables in the meantime.
pub(super) async fn repair(connection: &mut PgConnection) -> Result<(), ConnectError> {
    inspect(connection).await?;
    schema::create(connection).await.map_err(ConnectError::not_created)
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

/// Upgrades outdated functions. A permanent refusal is only a warning, because the old functions
/// still serve requests. Returns whether the functions are current now.
async fn upgrade(connection: &mut PgConnection) -> Result<bool, ConnectError> {
    const REMEDY: &str = "as the owner of the schema n_and_i, run the SQL in this warning's `sql` field, \
        which is the text of PostgresRegistry::SCHEMA";
    let outdated = schema::outdated_revision(connection).await.map_err(ConnectError::refused)?;
    let Some(installed) = outdated else { return Ok(true) };
    let Err(source) = schema::upgrade(connection).await else { return Ok(true) };
    let error = ConnectError::Refused { source, advice: "" };
    let expected = schema::REVISION;
    if error.is_transient() {
        return Err(error);
    }
    tracing::warn!(target: TARGET, installed, expected, %error, remedy = REMEDY, sql = %schema::SQL, "PostgreSQL schema is outdated");
    Ok(false)
}
