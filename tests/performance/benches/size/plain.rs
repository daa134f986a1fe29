//! The program with which the README's is compared. It uses Redis in the simplest way.

use std::{env, error::Error, time::Duration};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let url = env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into());
    let mut redis = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    loop {
        let count: u64 = redis::cmd("INCR").arg("count").query_async(&mut redis).await?;
        println!("{count}");
        tokio::select! {
            () = tokio::time::sleep(Duration::from_secs(1)) => {}
            signal = tokio::signal::ctrl_c() => return Ok(signal?),
        }
    }
}
