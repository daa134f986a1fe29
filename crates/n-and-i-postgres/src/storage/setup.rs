//! Creates a storage's table, or checks the one that exists.

use std::iter;

use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Error, PgConnection, Row};

use super::table::PREAMBLE;
use super::{load, save};
use crate::connections::Connections;
use crate::error::{ConnectError, is_transient, text};
use crate::request::literal;
use crate::schema::LOCK;
use crate::startup::RETRY;
use crate::timeout::{STEP, within};

/// PostgreSQL would cut a longer name short, so that two names could mean one table.
const MAX_NAME_BYTES: usize = 63;

/// Prepares the table, and returns its qualified name for use in SQL.
pub(super) async fn run(
    connections: &Connections,
    table: &str,
    key_type: &str,
) -> Result<String, ConnectError> {
    let setup = Setup::new(table, key_type)?;
    let mut checkout = connections.check_out(RETRY).await.map_err(ConnectError::Unreachable)?;
    let name = within(STEP, "reply", setup.prepare(&mut checkout.connection)).await;
    let name = name.map_err(ConnectError::Unreachable)??;
    checkout.release();
    Ok(name)
}

struct Setup<'a> {
    /// The name as the user gave it.
    table: &'a str,
    quoted: String,
    key_type: &'a str,
}

/// What the catalog says about a table.
struct Found {
    qualified_name: String,
    is_durable: bool,
    /// The names and types of those of our three columns that exist.
    columns: String,
}

impl<'a> Setup<'a> {
    fn new(table: &'a str, key_type: &'a str) -> Result<Self, ConnectError> {
        let parts: Vec<&str> = table.split('.').collect();
        let quote = |part: &&str| format!("\"{}\"", part.replace('"', "\"\""));
        let quoted = parts.iter().map(quote).collect::<Vec<_>>().join(".");
        let setup = Self { table, quoted, key_type };
        let fits = |part: &&str| (1..=MAX_NAME_BYTES).contains(&part.len());
        if parts.len() > 2 || !parts.iter().all(fits) || table.contains('\0') {
            return Err(setup.unusable(format!(
                "it must be `name` or `schema.name`, each of 1 to {MAX_NAME_BYTES} bytes without NUL"
            )));
        }
        Ok(setup)
    }

    async fn prepare(&self, connection: &mut PgConnection) -> Result<String, ConnectError> {
        let mut found = self.find(connection).await?;
        if found.is_none() {
            self.create(connection).await?;
            found = self.find(connection).await?;
        }
        let found = found.ok_or_else(|| self.unusable("it was dropped at once".to_owned()))?;
        self.check_layout(&found)?;
        self.try_statements(connection, &found.qualified_name).await?;
        Ok(found.qualified_name)
    }

    async fn find(&self, connection: &mut PgConnection) -> Result<Option<Found>, ConnectError> {
        let query = format!(
            "SELECT format('%s.%I', relnamespace::regnamespace, relname), relpersistence = 'p',
                (SELECT coalesce(string_agg(attname || ' ' || atttypid::regtype, ', ' ORDER BY attname), '')
                FROM pg_attribute WHERE attrelid = pg_class.oid AND attname IN ('key', 'value', 'version'))
            FROM pg_class WHERE oid = to_regclass({})",
            literal(&self.quoted)
        );
        let decode = |row: &PgRow| {
            let qualified_name = row.try_get(0)?;
            Ok(Found { qualified_name, is_durable: row.try_get(1)?, columns: row.try_get(2)? })
        };
        let rows = fetch(connection, &query).await;
        let found = rows.and_then(|rows| rows.first().map(decode).transpose());
        found.map_err(|error| self.refused(error, "The user needs USAGE on its schema"))
    }

    async fn create(&self, connection: &mut PgConnection) -> Result<(), ConnectError> {
        // Without the lock, `IF NOT EXISTS` fails if several workers start at once.
        let create = format!("CREATE TABLE IF NOT EXISTS {}", self.definition());
        let sql = format!("SELECT pg_advisory_xact_lock({LOCK}); {create}");
        let advice = format!("Create it in a migration: {create}");
        fetch(connection, &sql).await.map(drop).map_err(|error| self.refused(error, &advice))
    }

    fn check_layout(&self, found: &Found) -> Result<(), ConnectError> {
        let Found { columns, .. } = found;
        let expected = |json| format!("key {}, value {json}, version bigint", self.key_type);
        if *columns != expected("json") && *columns != expected("jsonb") {
            return Err(self.unusable(format!(
                "of the columns key, version and value it has ({columns}), and it must be {}",
                self.definition()
            )));
        }
        if !found.is_durable {
            let problem =
                "it is unlogged or temporary, so a crash would empty it. Use a logged table";
            return Err(self.unusable(problem.to_owned()));
        }
        Ok(())
    }

    /// Checks the privileges and the key's unique index. `EXPLAIN` does that without a write.
    async fn try_statements(
        &self,
        connection: &mut PgConnection,
        name: &str,
    ) -> Result<(), ConnectError> {
        const ADVICE: &str =
            "`key` must be its primary key, and the user needs SELECT, INSERT and UPDATE on it";
        let load = load::statement(name, self.key_type, iter::empty());
        let save = save::statement(name, self.key_type, &[]);
        let tried = fetch(connection, &format!("{load}; EXPLAIN {save}")).await;
        tried.map(drop).map_err(|error| self.refused(error, ADVICE))
    }

    fn definition(&self) -> String {
        let Self { quoted, key_type, .. } = self;
        format!(
            "{quoted} (key {key_type} PRIMARY KEY, version bigint NOT NULL, value json NOT NULL)"
        )
    }

    fn refused(&self, source: Error, advice: &str) -> ConnectError {
        if is_transient(&source) {
            return ConnectError::Refused { source, advice: "" };
        }
        self.unusable(format!("{}. {advice}", text(&source)))
    }

    fn unusable(&self, problem: String) -> ConnectError {
        ConnectError::Table { table: self.table.to_owned(), problem }
    }
}

async fn fetch(connection: &mut PgConnection, sql: &str) -> sqlx::Result<Vec<PgRow>> {
    sqlx::raw_sql(AssertSqlSafe(format!("{PREAMBLE}{sql}"))).fetch_all(connection).await
}
