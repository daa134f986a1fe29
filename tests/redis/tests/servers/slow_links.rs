//! Workers whose links to Redis are slow.

use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, check_slow_links};

#[test]
#[ignore = "real fault scenario"]
fn a_worker_on_a_slow_link_takes_over_from_one_whose_renewals_time_out() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let server = RedisServer::start();
    check_slow_links(server.port(), |port, config| {
        let client = redis::Client::open(("127.0.0.1", port)).unwrap();
        n_and_i_tokio::discover(RedisRegistry::from_client(client), config).unwrap()
    });
}
