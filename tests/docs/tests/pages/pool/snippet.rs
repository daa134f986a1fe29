use std::{io, time::Duration};

use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{Connection, Executor, PgConnection, PgPool};

pub fn pool(options: PgConnectOptions) -> PgPool {
    PgPoolOptions::new()
        .after_connect(|connection, _| {
            Box::pin(async { connection.execute("SET statement_timeout = '5s'").await.map(drop) })
        })
        .test_before_acquire(false)
        .before_acquire(|connection, _| Box::pin(ping(connection)))
        .after_release(|connection, _| Box::pin(ping(connection)))
        .connect_lazy_with(options)
}

/// On an error, the pool closes the connection.
async fn ping(connection: &mut PgConnection) -> sqlx::Result<bool> {
    let answer = tokio::time::timeout(Duration::from_secs(1), connection.ping()).await;
    answer.map_err(io::Error::from)??;
    Ok(true)
}
