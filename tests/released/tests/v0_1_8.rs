//! The set-up of fred that users of `72483f01` copied still gets a lease for a worker.

use std::error::Error;
use std::time::Duration;

use fred::prelude::{Builder, ClientLike, EventInterface, ReconnectPolicy};
use n_and_i_fred::FredRegistry;
use n_and_i_test_support::RedisServer;
use n_and_i_tokio::{Config, discover};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_mins(3);

#[tokio::test]
async fn a_dedicated_fred_client_serves_partitions() -> Result<(), Box<dyn Error>> {
    let redis = RedisServer::start();
    let mut server = fred::prelude::Config::from_url(&redis.url())?;
    server.fail_fast = false;
    let client = Builder::from_config(server)
        .set_policy(ReconnectPolicy::new_exponential(0, 100, 1_000, 2))
        .build()?;
    client.on_error(|(error, _)| async move {
        eprintln!("Redis: {error}");
        Ok(())
    });
    client.init().await?;
    let registry = FredRegistry::dedicated(client)?;

    let config = Config::new("frozen", Duration::from_secs(1))?.with_partitions(4)?;
    let mut peers = discover(registry, config)?;
    let first_lease = async {
        loop {
            if let Some(lease) = peers.next().await.unwrap().lease() {
                return lease;
            }
        }
    };
    let lease = timeout(PATIENCE, first_lease).await?;
    assert!((0..4).all(|number| lease.owns_partition(number)));
    Ok(())
}
