//! Problems that PostgreSQL's settings, catalogs and statistics show.

use n_and_i_postgres::PostgresRegistry;
use serde::Deserialize;

use crate::inspect::finding::Finding;

/// The result of [`Health::QUERY`].
#[derive(Deserialize)]
pub(super) struct Health {
    is_read_only: bool,
    lacks_standby: bool,
    /// The processes that hold locks on the lease tables while they wait for a standby.
    pub(super) stuck_commits: Vec<i32>,
    /// The beginning of the source code of the installed function `lease_1`, which declares the
    /// schema's revision.
    lease_source: Option<String>,
    forbidden_routines: Vec<String>,
    tables_without_key: Vec<String>,
}

impl Health {
    pub(super) const QUERY: &str = include_str!("health.sql");

    /// Returns whether the findings already explain why a trial request would be refused.
    pub(super) fn explains_refusal(&self) -> bool {
        self.is_read_only || !self.forbidden_routines.is_empty()
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        if self.is_read_only {
            found.push(Finding::new(
                "default_transaction_read_only is on: this server may have been fenced for a cut-over",
                "point all workers at the new primary. If this server is the primary, turn the setting off",
            ));
        }
        if self.lacks_standby {
            found.push(Finding::new(
                "no synchronous standby is connected: a commit that needs one waits, and keeps its locks meanwhile",
                "bring the standby back. Clearing synchronous_standby_names and reloading the configuration also helps, \
                 but a failover can then lose commits",
            ));
        }
        found.extend(self.stuck_commits.iter().map(|pid| Finding::new(
            format!("process {pid} holds locks on the lease tables while it waits for a standby (SyncRep)"),
            format!("bring the standby back, or cancel the wait with SELECT pg_cancel_backend({pid})"),
        )));
        if let Some(first) = self.forbidden_routines.chunks(3).next() {
            let more = if self.forbidden_routines.len() > first.len() { " and others" } else { "" };
            found.push(Finding::new(
                format!("this user lacks EXECUTE on {}{more}", first.join(", ")),
                "GRANT EXECUTE ON ALL ROUTINES IN SCHEMA n_and_i to the workers' user",
            ));
        }
        let expected = revision(PostgresRegistry::SCHEMA);
        if let Some(installed) = self.lease_source.as_deref().map(revision)
            && installed < expected
        {
            found.push(Finding::new(
                format!("the schema is outdated: its functions have revision {installed} instead of {expected}"),
                "upgrade it as the database user that owns the schema n_and_i: either start a \
                 worker of the current release as that user, or run the SQL in PostgresRegistry::SCHEMA",
            ));
        }
        found.extend(self.tables_without_key.iter().map(|table| Finding::new(
            format!("n_and_i.{table} has no primary key: a restore from a dump may be incomplete"),
            "let the restore finish. If it has already finished, run DROP SCHEMA n_and_i CASCADE and install the schema again",
        )));
        found
    }
}

/// Returns the schema revision that `sql` declares. Revision 1 had no such declaration, so it is
/// the default.
fn revision(sql: &str) -> u32 {
    let declared = sql.split_once("schema_revision CONSTANT int := ");
    declared.and_then(|(_, rest)| rest.split(';').next()?.parse().ok()).unwrap_or(1)
}
