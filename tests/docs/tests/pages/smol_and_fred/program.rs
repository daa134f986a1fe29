use std::{env, error::Error, time::Duration};

use n_and_i_fred::FredRegistry;
use n_and_i_smol::{Config, discover, shutdown_signal};

fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    smol::block_on(work())
}

async fn work() -> Result<(), Box<dyn Error>> {
    let url = env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into());
    let redis = FredRegistry::connect(url).await?;
    let config = Config::new("feed-reader", Duration::from_secs(5))?;
    let peers = discover(redis, config).with_graceful_shutdown(shutdown_signal());
    println!("waiting for a pair");
    let work = peers.run(async move |lease| {
        while lease.is_live() {
            println!("SELECT id FROM feeds WHERE abs(id % {}) = {}", lease.n(), lease.i());
            // Check `is_live` before each feed. Handle a feed's errors here, because returning an
            // error with `?` ends the worker.
            lease.pause(Duration::from_secs(1)).await;
        }
        Ok(())
    });
    work.await
}
