//! A worker on `run_each` that spawns a loop per device. It prints when each poll ran.
//!
//! Usage: `device-watcher INTERVAL_MILLIS REDIS_URL [OLD_REDIS_URL]`

use std::error::Error;
use std::time::Duration;
use std::{env, io};

use n_and_i::{Instant, Registry, boot_time};
use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, Partition, discover, shutdown_signal};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const STEP: Duration = Duration::from_millis(50);
/// How many steps past the drain deadline do not count as work.
const EXCUSED_STEPS: u32 = 2;

pub(crate) async fn run() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let mut arguments = env::args().skip(2);
    let interval = Duration::from_millis(arguments.next().ok_or("no interval")?.parse()?);
    let config = Config::new("devices", interval)?.with_partitions(13)?;
    let mut registries =
        arguments.map(|url| redis::Client::open(url).map(RedisRegistry::from_client));
    let registry = registries.next().ok_or("no URL")??;
    let peers = match registries.next() {
        Some(old) => discover(registry.moved_from(old?), config)?,
        None => discover(registry, config)?,
    };
    let work = peers.with_graceful_shutdown(shutdown_signal()).run_each(async move |partition| {
        let mut devices = JoinSet::new();
        for device in (0..130).filter(|&device| partition.owns(device)) {
            devices.spawn(watch(device, partition.clone()));
        }
        devices.join_all().await;
        Ok(())
    });
    work.await
}

async fn watch(device: u32, partition: Partition) {
    while partition.is_live() {
        let _timed_out = timeout(20 * STEP, poll(device, &partition)).await;
        partition.pause(4 * STEP).await;
    }
}

/// Takes a different time for each device. One device in three runs into the timeout.
async fn poll(device: u32, partition: &Partition) {
    let from = boot_time();
    let token = partition.token();
    // The process may have stalled since `is_live` returned.
    if !partition.may_finish() {
        return;
    }
    let mut poll = Poll { device, token, from, until: from };
    let mut late_steps = 0;
    for _ in 0..=device % 30 {
        sleep(STEP).await;
        let now = boot_time();
        // After a stall, a step can run before the library gets its turn. Only a fencing token
        // stops that one. But the library runs on this thread, so it must cancel the poll soon.
        late_steps += u32::from(!partition.may_finish());
        if !(1..=EXCUSED_STEPS).contains(&late_steps) {
            poll.until = now;
        }
    }
}

/// Prints itself when the poll completes or is cancelled.
struct Poll {
    device: u32,
    token: i64,
    from: Instant,
    until: Instant,
}

impl Drop for Poll {
    fn drop(&mut self) {
        let Self { device, token, from, until } = self;
        println!("worked {} {} {token} {device}", from.as_nanos(), until.as_nanos());
    }
}
