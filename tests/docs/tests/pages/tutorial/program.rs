use std::{env, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{BoxError, Config, JobOptions, Lease, discover, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let url = env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into());
    let redis = RedisRegistry::connect(url).await?;
    let config = Config::new("feed-reader", Duration::from_secs(5))?;
    // Up to 8 jobs at a time, each with a timeout of 2 seconds.
    let options = JobOptions::new(8, Duration::from_secs(2))?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
    let work = peers.run(async move |lease| {
        lease.run_jobs(&options, |_| due_feeds(&lease), fetch).await;
        Ok(())
    });
    work.await
}

/// A real service would query its database here.
async fn due_feeds(lease: &Lease) -> Result<Vec<(i64, String)>, BoxError> {
    let ids = (0..6).filter(|&id| lease.owns(id));
    Ok(ids.map(|id| (id, format!("https://example.com/{id}.xml"))).collect())
}

async fn fetch(id: i64, url: String) -> Result<(), BoxError> {
    println!("fetches feed {id} from {url}");
    Ok(())
}
