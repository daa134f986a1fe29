//! The memory footprint of an idle worker.

use std::time::Duration;

use n_and_i::{Config, Runtime, discover};
use n_and_i_redis::RedisRegistry;

struct Never;

impl Runtime for Never {
    fn sleep(&self, _: Duration) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

#[test]
fn the_driver_future_takes_at_most_1536_bytes() {
    let registry = RedisRegistry::from_client(redis::Client::open("redis://[::1]:1").unwrap());
    let config = Config::new("small", Duration::from_secs(60)).unwrap();
    let (_peers, driver) = discover(registry, Never, config);
    let size = size_of_val(&driver);
    assert!(size <= 1536, "{size} bytes");
}
