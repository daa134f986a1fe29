//! One job in the whole group: `singleton NAME`. It fails while the file `NAME.broken` exists.

use std::{env, error::Error, io, path::Path, time::Duration};

use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, Partition, discover, shutdown_signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let broken = format!("{}.broken", env::args().nth(1).ok_or("usage: singleton NAME")?);
    let redis = RedisRegistry::connect(env::var("REDIS_URL")?).await?;
    let config = Config::singleton("report", Duration::from_secs(1))?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
    Ok(peers.run_singleton(move |lease| report(lease, broken)).await?)
}

async fn report(lease: Partition, broken: String) -> io::Result<()> {
    while lease.is_live() {
        if Path::new(&broken).exists() {
            return Err(io::Error::other("disk full"));
        }
        println!("reports with token {}", lease.token());
        lease.pause(Duration::from_millis(200)).await;
    }
    Ok(())
}
