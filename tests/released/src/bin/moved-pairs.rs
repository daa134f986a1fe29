//! A worker with pairs whose group has moved to another Redis, as written against `bba21d40`.
//!
//! Usage: `moved-pairs REDIS_URL OLD_REDIS_URL`. Prints `worked FROM UNTIL TOKEN TASK` for each job.

use std::time::Duration;
use std::{env, error::Error, io};

use n_and_i::{Registry, boot_time};
use n_and_i_redis::{RedisRegistry, redis::Client};
use n_and_i_tokio::{Config, Lease, discover, shutdown_signal};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let mut clients = env::args().skip(1).map(Client::open);
    let new = RedisRegistry::from_client(clients.next().ok_or("no URL")??);
    let old = RedisRegistry::from_client(clients.next().ok_or("no old URL")??);
    let config = Config::new("feeds", Duration::from_secs(2))?;
    let peers = discover(new.moved_from(old), config)?;
    Ok(peers.with_graceful_shutdown(shutdown_signal()).run(work).await?)
}

async fn work(lease: Lease) -> io::Result<()> {
    loop {
        // Read the clock first, so that the time lies within the lease even after a stall.
        let now = boot_time().as_nanos();
        if !lease.is_live() {
            return Ok(());
        }
        for task in (0..4).filter(|&task| lease.owns(task)) {
            println!("worked {now} {now} {} {task}", lease.token());
        }
        lease.pause(Duration::from_millis(100)).await;
    }
}
