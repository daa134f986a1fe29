//! Reads each feed of a table once a minute. Each process of the group reads its own part.
//!
//! Start it in several terminals, in the same directory, and then once more with some feeds:
//!
//! ```sh
//! cargo run --example feed-reader -- https://example.com/a.xml https://example.com/b.xml
//! ```

use std::{env, error::Error, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, Lease, Partitions, discover, shutdown_signal};
use rusqlite::{Connection, OptionalExtension};

const TABLE: &str = "CREATE TABLE IF NOT EXISTS feeds
    (id INTEGER PRIMARY KEY, url TEXT NOT NULL, due INTEGER NOT NULL DEFAULT 0);
    CREATE INDEX IF NOT EXISTS feeds_by_due ON feeds (due)";
const NEXT: &str = "SELECT id, url FROM feeds
    WHERE due <= unixepoch() AND id % 251 IN (SELECT value FROM json_each(?1))
    ORDER BY due LIMIT 1";
const DONE: &str = "UPDATE feeds SET due = unixepoch() + 60 WHERE id = ?1";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let db = Connection::open("feeds.db")?;
    db.execute_batch(TABLE)?;
    let feeds = db.unchecked_transaction()?;
    for url in env::args().skip(1) {
        db.execute("INSERT INTO feeds (url) VALUES (?1)", [url])?;
    }
    feeds.commit()?;

    let redis = env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into());
    let redis = RedisRegistry::connect(redis).await?;
    // A short interval shows changes quickly. In production, use 5 seconds.
    let config = Config::new("feed-reader", Duration::from_secs(1))?.with_partitions(251)?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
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
async fn read_next(db: &Connection, lease: &Lease<Partitions>) -> rusqlite::Result<()> {
    let own = format!("{:?}", lease.partitions());
    let next = db.query_row(NEXT, [own], |row| row.try_into()).optional()?;
    let Some((id, url)): Option<(i64, String)> = next else {
        lease.pause(Duration::from_millis(200)).await;
        return Ok(());
    };
    println!("reads {url}");
    tokio::time::sleep(Duration::from_millis(5)).await; // fetch the feed here
    db.execute(DONE, [id])?;
    Ok(())
}
