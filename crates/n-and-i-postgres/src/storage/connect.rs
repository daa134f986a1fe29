//! The ways to create a storage, which are those of the registry.

use std::future::ready;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_io::Timer;
use n_and_i::BoxError;
use n_and_i::batcher::Batcher;
use sqlx::PgPool;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};

use super::setup::{self, Prepared};
use super::table::Table;
use super::{CONCURRENCY, PostgresKey, PostgresStorage, slots};
use crate::connections::Connections;
use crate::connections::database_url::DatabaseUrl;
use crate::connections::startup::retry_while_transient;
use crate::connections::template::Template;
use crate::error::ConnectError;

/// The most keys in one statement. The reply to so many saves fits into a socket's buffer, so the
/// server can commit even if the client has frozen.
const BATCH_SIZE: usize = 500;
/// How long a batch gathers further keys, if another batch is under way.
const GATHERING: Duration = Duration::from_millis(1);

impl<K: PostgresKey, V> PostgresStorage<K, V> {
    /// Connects, creates the table if it is missing, and verifies its columns and the user's
    /// privileges.
    ///
    /// `table` is `name` or `schema.name`. Both parts are taken literally, so do not quote them.
    /// Name the schema, or a role with another search path gets a second, empty table. Creating a
    /// table is logged. To create it in a migration instead, use this layout, with the
    /// [type of your key](PostgresKey):
    ///
    /// ```sql
    /// CREATE TABLE accounts
    ///     (key bigint PRIMARY KEY, version bigint NOT NULL, value json NOT NULL);
    /// ```
    ///
    /// The user needs `SELECT`, `INSERT` and `UPDATE`. You may add constraints, indexes, and
    /// columns with defaults. `value` may be `jsonb`, which reorders maps and refuses NUL in
    /// strings. This logs a warning if the table can be read but saves will fail, as with a
    /// deferrable primary key, or with privileges on columns only.
    ///
    /// The pool is only a template, as for the [registry](crate::PostgresRegistry::connect). The
    /// storage opens up to six connections of its own, and takes none of the pool's slots. Up
    /// to six more sessions stay on the server while commits hang. That bound holds for each call
    /// of `connect`, and only if the user may call `pg_try_advisory_xact_lock`, as is the default.
    ///
    /// Retries and logs a warning while the server is unreachable, read-only or starting. Wrap the
    /// call in a timeout to bound the wait.
    ///
    /// # Errors
    /// [`ConnectError::Table`] if the name or the table is unusable, or another variant if the
    /// server refuses the connection. The error includes the remedy.
    pub async fn connect(pool: &PgPool, table: &str) -> Result<Self, ConnectError> {
        Self::connect_with(pool, table, |options| ready(Ok::<_, BoxError>(options))).await
    }

    /// Connects like [`connect`](Self::connect), and calls `prepare` before each new connection, as
    /// the [registry](crate::PostgresRegistry::connect_with) does. Use it for passwords that
    /// expire.
    ///
    /// # Errors
    /// As for `connect`.
    pub async fn connect_with<F, O, E>(
        pool: &PgPool,
        table: &str,
        prepare: F,
    ) -> Result<Self, ConnectError>
    where
        F: Fn(PgConnectOptions) -> O + Send + Sync + 'static,
        O: Future<Output = Result<PgConnectOptions, E>> + Send + 'static,
        E: Into<BoxError>,
    {
        Self::from_template(Template::new(pool, prepare), table).await
    }

    /// Connects like [`connect`](Self::connect), but without a pool, and verifies the server as
    /// [`DatabaseUrl`] describes.
    ///
    /// Needs the feature `tokio` or `smol`, and `rustls` for TLS. The password file and the
    /// certificate and key files are read for each new connection.
    ///
    /// # Errors
    /// [`ConnectError::Url`] if the URL or a setting is unusable, otherwise as `connect`.
    ///
    /// # Panics
    /// sqlx panics outside a Tokio runtime if `tokio` is the only runtime feature.
    #[cfg(any(feature = "tokio", feature = "smol"))]
    pub async fn connect_url(url: &str, table: &str) -> Result<Self, ConnectError> {
        Self::connect_to(&DatabaseUrl::parse(url)?, table).await
    }

    /// Connects like `connect_url`, with a URL that is already parsed.
    ///
    /// # Errors
    /// As for `connect_url`.
    ///
    /// # Panics
    /// sqlx panics if none of its runtime features is enabled for the current runtime.
    pub async fn connect_to(url: &DatabaseUrl, table: &str) -> Result<Self, ConnectError> {
        let connect = |template| Self::from_template(template, table);
        Template::log_in(url, PgPoolOptions::new(), connect).await
    }

    async fn from_template(template: Template, table: &str) -> Result<Self, ConnectError> {
        // The statements contain the users' values.
        let template = template.without_statement_log();
        let connections = Connections::like(&template, 2 * CONCURRENCY);
        let set_up = || setup::run(&connections, table, K::SQL_TYPE);
        let Prepared { name, trial, has_advisory_locks } =
            retry_while_transient(&template, set_up).await?;
        let take_slot = if has_advisory_locks { slots::statement() } else { String::new() };
        let table = Table { name, key_type: K::SQL_TYPE, trial, take_slot, connections };
        Ok(Self { table: Arc::new(table), loads: batcher(), saves: batcher(), types: PhantomData })
    }
}

fn batcher<Request: Send + 'static, Response: Send + 'static>() -> Arc<Batcher<Request, Response>> {
    let batcher = Batcher::new(CONCURRENCY as usize, BATCH_SIZE);
    Arc::new(batcher.with_pause(|| Box::pin(async { _ = Timer::after(GATHERING).await })))
}
