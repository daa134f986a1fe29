//! A worker on `run_each` that keeps a connection to each of 20,000 simulated devices, and polls it
//! every ten seconds.
//!
//! Times in the output are nanoseconds since boot, so the output of several processes on one host
//! can be merged.

use std::{convert::Infallible, env, time::Duration};

use futures_util::{StreamExt, stream};
use n_and_i::boot_time;
use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, Partition, discover, shutdown_signal};
use tokio::time::sleep;

pub(super) const DEVICES: usize = 20_000;

/// Runs the worker until SIGTERM. Each device takes `login_time` to answer a login.
#[tokio::main]
pub(super) async fn run(login_time: Duration) {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let redis = RedisRegistry::connect(env::var("REDIS_URL").unwrap()).await.unwrap();
    let config = Config::partitioned("connections", 251).unwrap();
    let peers = discover(redis, config).unwrap().with_graceful_shutdown(shutdown_signal());
    let work = peers.run_each(async move |partition| {
        let devices = (0..).take(DEVICES).filter(|&device| partition.owns(device));
        // Do not limit the concurrency. Each future runs for as long as the worker owns the
        // partition, so the devices beyond a limit would never be connected.
        let watch = |device| watch(device, &partition, login_time);
        stream::iter(devices).for_each_concurrent(None, watch).await;
        Ok::<_, Infallible>(())
    });
    work.await.unwrap();
}

/// Polls one device while this worker owns it.
async fn watch(device: i32, partition: &Partition, login_time: Duration) {
    let mut connection = tokio::select! {
        biased;
        // A device that does not answer must not delay a hand-off or a shutdown.
        () = partition.ended() => return,
        connection = Connection::open(device, login_time) => connection,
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
    async fn open(device: i32, login_time: Duration) -> Self {
        if device == 0 {
            eprintln!("a login begins");
        }
        sleep(login_time).await;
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
