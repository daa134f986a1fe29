//! A thread that asks its lease all the time whether it is live, to be suspended from outside.
//!
//! `lease-witness URL NAME`: prints `owned TOKEN` when handed a lease, and `NANOS live` or
//! `NANOS dead` about every millisecond: what the lease said after the clock read `NANOS`. Runs
//! until it gets SIGTERM or SIGINT. `lease-witness URL NAME stubborn` then prints `draining` and
//! goes on.

use std::error::Error;
use std::sync::mpsc;
use std::time::Duration;

use n_and_i::boot_time;
use n_and_i_redis::RedisRegistry;
use n_and_i_tokio::{Config, Lease, discover, shutdown_signal};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(url), Some(name)) = (arguments.next(), arguments.next()) else {
        return Err("usage: lease-witness URL NAME".into());
    };
    let registry = RedisRegistry::connect(url).await?;
    let config = Config::new(name, Duration::from_millis(400))?;
    let mut peers = discover(registry, config)?.with_graceful_shutdown(shutdown_signal());

    let (send, receive) = mpsc::channel::<Lease>();
    std::thread::spawn(move || {
        let Ok(mut lease) = receive.recv() else { return };
        println!("owned {}", lease.token());
        loop {
            if let Ok(newer) = receive.try_recv() {
                lease = newer;
                println!("owned {}", lease.token());
            }
            let now = boot_time().as_nanos();
            println!("{now} {}", if lease.is_live() { "live" } else { "dead" });
            std::thread::sleep(Duration::from_millis(1));
        }
    });
    while let Some(change) = peers.next().await {
        if let Some(lease) = change.lease() {
            send.send(lease)?;
        }
    }
    if arguments.next().is_some() {
        println!("draining -");
        std::future::pending::<()>().await;
    }
    Ok(())
}
