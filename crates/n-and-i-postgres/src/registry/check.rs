//! A check without side effects, for tools that inspect a database.

use sqlx::PgConnection;

use super::PostgresRegistry;
use super::probe::probe;
use super::setup::inspect;
use crate::error::ConnectError;
use crate::timeout::{STEP, within};

impl PostgresRegistry {
    /// Verifies the schema and the user's privileges. Unlike [`connect`](Self::connect), this
    /// creates nothing.
    ///
    /// # Errors
    /// As for `connect`. A missing schema, table or function is reported as
    /// [`ConnectError::Refused`].
    pub async fn check(connection: &mut PgConnection) -> Result<(), ConnectError> {
        let check = async {
            inspect(connection).await?;
            probe(connection).await.map_err(ConnectError::refused)
        };
        within(STEP, "reply", check).await.map_err(ConnectError::refused)?
    }
}
