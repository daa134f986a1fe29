//! Reads the feeds of a PostgreSQL table, which also keeps the leases. Start it in several terminals.
//!
//! ```sh
//! POSTGRES_URL=postgres://postgres@127.0.0.1/postgres cargo run --example feed-reader-postgres
//! ```

use std::{env, error::Error, time::Duration};

use n_and_i_postgres::PostgresRegistry;
use n_and_i_tokio::{Config, Lease, Partitions, discover, shutdown_signal};
use sqlx::PgPool;

const NEXT: &str = "SELECT id, url FROM feeds
    WHERE due <= now() AND id % 251 = ANY($1) ORDER BY due LIMIT 1";
const DONE: &str = "UPDATE feeds SET due = now() + interval '1 minute' WHERE id = $1";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let db = PgPool::connect_lazy(&env::var("POSTGRES_URL")?)?;
    let registry = PostgresRegistry::connect(&db).await?; // waits for the server
    let config = Config::partitioned("feed-reader", 251)?;
    let peers = discover(registry, config)?.with_graceful_shutdown(shutdown_signal());
    let work = peers.run(async move |lease| {
        println!("owns {} partitions", lease.partitions().len());
        while lease.is_live() {
            if let Err(error) = read_next(&db, &lease).await {
                // Retry transient errors: returning one would end the worker.
                eprintln!("{error}; retrying");
                lease.pause(Duration::from_secs(1)).await;
            }
        }
        Ok(())
    });
    work.await
}

/// Reads the next feed that is due, or pauses if there is none.
async fn read_next(db: &PgPool, lease: &Lease<Partitions>) -> sqlx::Result<()> {
    let next = sqlx::query_as(NEXT).bind(lease.partitions()).fetch_optional(db).await?;
    let Some((id, url)): Option<(i64, String)> = next else {
        lease.pause(Duration::from_millis(200)).await;
        return Ok(());
    };
    println!("reads {url}");
    tokio::time::sleep(Duration::from_millis(5)).await; // fetch the feed here
    sqlx::query(DONE).bind(id).execute(db).await?;
    Ok(())
}
