//! Keeps a connection to each of 20,000 simulated devices, and polls it every ten seconds. A
//! connection survives rebalances that do not move its device, and short Redis outages. If an
//! outage outlasts the lease, the connection closes, and opens again when the partition is back.
//!
//! ```sh
//! cargo run --example connections
//! ```
//!
//! An optional argument sets the interval in seconds. Times in the output are nanoseconds since
//! boot, so the output of several processes on one host can be merged.

use std::{env, error::Error, time::Duration};

use futures_util::{StreamExt, stream};
use n_and_i::boot_time;
use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, Partition, discover, shutdown_signal};
use tokio::time::sleep;

const DEVICES: i32 = 20_000;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let url = env::var("REDIS_URL").unwrap_or("redis://127.0.0.1".into());
    let redis = RedisRegistry::connect(url).await?;
    let seconds = env::args().nth(1).map_or(Ok(1), |seconds| seconds.parse())?;
    let config = Config::new("connections", Duration::from_secs(seconds))?.with_partitions(251)?;
    let peers = discover(redis, config)?.with_graceful_shutdown(shutdown_signal());
    let work = peers.run_each(async move |partition| {
        let devices = (0..DEVICES).filter(|&device| partition.owns(device));
        // Do not limit the concurrency. Each future runs for as long as the worker owns the
        // partition, so the devices beyond a limit would never be connected.
        stream::iter(devices).for_each_concurrent(None, |device| watch(device, &partition)).await;
        Ok(())
    });
    work.await
}

/// Polls one device while this worker owns it.
async fn watch(device: i32, partition: &Partition) {
    let mut connection = tokio::select! {
        biased;
        // A device that does not answer must not delay a hand-off or a shutdown.
        () = partition.ended() => return,
        connection = Connection::open(device) => connection,
    };
    while partition.is_live() {
        connection.poll(partition.token()).await;
        partition.pause(Duration::from_secs(10)).await;
    }
}

/// Simulates a connection that is expensive to open.
struct Connection {
    device: i32,
    polls: u32,
}

impl Connection {
    async fn open(device: i32) -> Self {
        sleep(Duration::from_millis(10)).await;
        println!("opens {device}");
        Self { device, polls: 0 }
    }

    async fn poll(&mut self, token: i64) {
        println!("polls {} at {} with token {token}", self.device, boot_time().as_nanos());
        sleep(Duration::from_millis(5)).await;
        self.polls += 1;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        println!("closes {} at {} after {} polls", self.device, boot_time().as_nanos(), self.polls);
    }
}
