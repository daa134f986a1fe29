//! Three workers in one process share ten tasks, without Redis. The workers join one after another.
//!
//! cargo run -p n-and-i-tokio --example in-memory

use std::error::Error;
use std::time::Duration;

use n_and_i_tokio::{Config, MemoryRegistry, Peers, discover};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let registry = MemoryRegistry::new();
    let config = Config::new("in-memory", Duration::from_millis(500))?;
    for name in ["Ada", "Ben", "Cleo"] {
        println!("{name} joins");
        tokio::spawn(work(name, discover(registry.clone(), config.clone())?));
        tokio::time::sleep(Duration::from_secs(3)).await;
    }
    println!("Press Ctrl-C to end");
    std::future::pending().await
}

async fn work(name: &str, mut peers: Peers) {
    while let Some(change) = peers.next().await {
        if let Some(lease) = change.lease() {
            let tasks: Vec<u64> = (0..10).filter(|task| lease.owns(*task)).collect();
            println!("{name} owns the tasks {tasks:?}");
        } else {
            println!("{name} owns nothing");
        }
    }
}
