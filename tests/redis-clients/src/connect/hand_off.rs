//! A stopping worker's connection is reset.

use std::time::Duration;

use n_and_i::{Config, HandOff, Left, Pair, PairStore, Place, ServerTime, Share, Stamp, WorkerId};
use n_and_i_test_support::{FaultProxy, RedisServer};

use super::{Connector, Test};

pub(super) const TESTS: &[Test] = &[("repeats a release on a new connection", repeats_a_release)];

fn repeats_a_release(connector: &Connector) {
    let server = RedisServer::start();
    let proxy = FaultProxy::start(server.port());
    let registry = connector.works(&format!("redis://127.0.0.1:{}", proxy.port()));
    let config = Config::new("connect", Duration::from_secs(600)).expect("a good name");
    let (group, worker) = (config.group().clone(), WorkerId::from_u128(1));
    let announced = connector.executor.run({
        let (registry, group) = (registry.clone(), group.clone());
        async move { registry.hand_off(&group, worker, HandOff::Announce).await }
    });
    let announced = announced.expect("the announcement must succeed").at;
    let pair = Pair::new(0, 1).expect("an index below the count");
    let (stamp, share) = (Stamp::from_u128(1), Share::new(pair, pair));
    let place = Place { interval: 2, stamp, index: 0, replicas: 1, share, stage: 1 };
    let left = Left { place, announced, between: [announced, ServerTime::from_micros(1 << 52)] };

    let calls = server.calls("evalsha");
    proxy.lose_requests(1);
    connector.executor.run(async move { registry.release(&group, worker, left).await });
    assert_eq!((proxy.lost(), server.calls("evalsha")), (1, calls + 1));
}
