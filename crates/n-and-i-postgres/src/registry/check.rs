//! A check without side effects, for tools that inspect a database.

use sqlx::PgConnection;

use super::PostgresRegistry;
use super::probe::probe;
use super::setup::inspect;
use crate::error::{self, ConnectError};
use crate::schema;
use crate::timeout::{STEP, within};

impl PostgresRegistry {
    /// Verifies the schema and the user's privileges. Unlike [`connect`](Self::connect), this
    /// creates nothing. The schema of an older release passes, because `connect` can upgrade it.
    ///
    /// # Errors
    /// As for `connect`. A missing schema, table, function or column is reported as
    /// [`ConnectError::Refused`].
    pub async fn check(connection: &mut PgConnection) -> Result<(), ConnectError> {
        let check = async {
            inspect(connection).await?;
            let Err(failure) = probe(connection).await else { return Ok(()) };
            if error::is_outdated(&failure) {
                let outdated = schema::outdated_revision(connection).await;
                if outdated.map_err(ConnectError::refused)?.is_some() {
                    return Ok(());
                }
            }
            Err(ConnectError::refused(failure))
        };
        within(STEP, "reply", check).await.map_err(ConnectError::refused)?
    }
}
