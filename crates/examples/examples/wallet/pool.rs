//! A connection pool with timeouts on queries and pings. sqlx's default pool has none of them.
//!
//! While a synchronous standby of PostgreSQL is down, this pool uses up the server's
//! `max_connections`, so that new workers cannot connect. To prevent that, let the pool log in as a
//! role that has a `CONNECTION LIMIT`. Connect the registry as another role, with `connect_url`. If
//! you used `connect(&pool)` instead, the registry would be subject to the same limit.

use std::io;
use std::time::Duration;

use n_and_i_postgres::{UrlError, parse_url};
use sqlx::postgres::PgPoolOptions;
use sqlx::{Connection, Executor, PgConnection, PgPool};
use tokio::time::timeout;

/// These timeouts make the server give up on a query before the 10 s storage timeout of
/// `KeyedState` expires. As a result, a query that waits for a locked row does not tie up its
/// connection indefinitely. And if a replica of this service freezes within a transaction, the
/// server releases that transaction's locks.
///
/// Behind PgBouncer in transaction mode, set these with `ALTER ROLE` instead.
const SERVER_TIMEOUTS: &str = "SET lock_timeout = '1s'; SET statement_timeout = '5s';
    SET idle_in_transaction_session_timeout = '5s'";
/// The timeout for checking an idle connection before it is used. It is short, because after a
/// failover, each connection that no longer responds delays one call by this much.
const IDLE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for the ping when a connection returns to the pool. If the caller has abandoned a
/// query, the ping has to wait for that query, so this is longer than `statement_timeout`. If the
/// pool replaced the connection sooner, abandoned queries would pile up on the server.
const RELEASE_PING_TIMEOUT: Duration = Duration::from_secs(6);

pub(crate) fn connect_lazy(url: &str) -> Result<PgPool, UrlError> {
    let options = PgPoolOptions::new()
        .after_connect(|connection, _| {
            Box::pin(async { connection.execute(SERVER_TIMEOUTS).await.map(drop) })
        })
        // By default, sqlx pings a connection when it is acquired and when it is released, without
        // a timeout. A connection that no longer responds would then occupy its slot in the pool
        // for ever. So use our own checks, which have timeouts.
        .test_before_acquire(false)
        .before_acquire(|connection, _| Box::pin(can_write(connection, IDLE_CHECK_TIMEOUT)))
        .after_release(|connection, _| Box::pin(ping(connection, RELEASE_PING_TIMEOUT)));
    Ok(options.connect_lazy_with(parse_url(url)?))
}

/// Fails if the connection does not respond within `limit`. After an error, the pool closes the
/// connection without sending anything more on it.
async fn ping(connection: &mut PgConnection, limit: Duration) -> sqlx::Result<bool> {
    timeout(limit, connection.ping()).await.map_err(io::Error::from)??;
    Ok(true)
}

/// Returns whether the connection's server accepts writes. After a switchover, a pooled connection
/// may still lead to the old primary, which is now a read-only standby.
async fn can_write(connection: &mut PgConnection, limit: Duration) -> sqlx::Result<bool> {
    let query = sqlx::query_scalar("SELECT current_setting('transaction_read_only') = 'off'");
    timeout(limit, query.fetch_one(connection)).await.map_err(io::Error::from)?
}
