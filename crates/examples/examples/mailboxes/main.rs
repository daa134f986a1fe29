//! Keeps a TCP connection open for each of four mailboxes, and acknowledges the lines that arrive.
//! The server must first answer the line `WATCH <id>` with `OK`.
//!
//! ```sh
//! MAIL_SERVER=127.0.0.1:4000 cargo run --example mailboxes
//! ```

mod task;

use std::{convert::Infallible, env, error::Error};

use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::tasks::TaskSource;
use n_and_i_tokio::{Config, discover, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let server = env::var("MAIL_SERVER").map_err(|error| format!("MAIL_SERVER: {error}"))?;
    let url = env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into());
    let redis = RedisRegistry::connect(url).await?;
    let config = Config::partitioned("mailboxes", 251)?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
    // A real service selects the mailboxes of these partitions from its database.
    let mailboxes = TaskSource::new(async move |partitions: Vec<i32>| {
        let ids = (0..4).filter(|id| partitions.contains(&(id % 251)));
        let rows: Vec<_> = ids.map(|id| (i64::from(id), server.clone())).collect();
        Ok::<_, Infallible>(rows)
    });
    Ok(peers.run_tasks(mailboxes, task::watch).await?)
}
