//! Checking a group against the database's limits before its first worker starts.

use n_and_i::partitions::{Request, Says};
use n_and_i::{Group, RegistrationError, WorkerId};
use sqlx::AssertSqlSafe;

use super::send::finish;
use super::{PostgresRegistry, limits, request};
use crate::error;
use crate::timeout::{STEP, within};
use crate::transaction::dry_run;

impl PostgresRegistry {
    /// Checks that the database can store this group's name, prefix and interval. Changes nothing.
    ///
    /// Call this at startup to fail fast. Without this check, a worker whose group exceeds a limit
    /// logs the same error and keeps retrying.
    ///
    /// The check only queries the database if the name and prefix together are longer than 2,600
    /// bytes, or if a field below is not ASCII.
    ///
    /// | field | limit |
    /// |---|---|
    /// | name and prefix | 2,600 bytes together, without NUL. A longer name works only if PostgreSQL can compress it to fit an index entry |
    /// | name, prefix and worker name | characters of the database's encoding |
    /// | interval | 2,147,483,647 ms, about 24.8 days; 1 ms less for a group that you migrate away from with `moved_from` |
    ///
    /// # Errors
    /// [`RegistrationError::Configuration`] if a limit is exceeded. Its message names the field,
    /// its value and the limit. The other variants are transient errors.
    pub async fn check_group(&self, group: &Group) -> Result<(), RegistrationError> {
        limits::check(group)?;
        let request = Request::new(WorkerId::from_u128(0), Says::StandsBy);
        let statement = request::statement(group, &request);
        if limits::always_fits(group) {
            return Ok(());
        }
        let mut checkout =
            self.shared.connections.check_out(STEP).await.map_err(error::while_connecting)?;
        let trial = sqlx::raw_sql(AssertSqlSafe(dry_run(&statement)));
        let reply = within(STEP, "reply", trial.execute(&mut checkout.connection)).await;
        finish(checkout, group, reply.flatten()).map(drop)
    }
}
