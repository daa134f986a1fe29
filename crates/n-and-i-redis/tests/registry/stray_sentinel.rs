//! Three sentinels behind one address, of which one has lost the primary's configuration.

use std::assert_matches;

use n_and_i_redis::{ConnectError, RedisRegistry};
use n_and_i_test_support::{SentinelSetup, eventually_async};

use crate::support::{assert_stays, unconnected};

#[tokio::test]
#[ignore = "real fault scenario"]
async fn behind_one_address_running_and_new_registries_stay_on_the_real_primary() {
    let mut setup = SentinelSetup::with_defaults(1);
    // Most connections lead to the sentinel that restarts, including the first link.
    let turns = [2, 2, 2, 2, 2, 0, 2, 2, 2, 2, 2, 1];
    let running = unconnected(&setup.url_with_one_address(&turns));
    assert_stays(&running, setup.server(0)).await;

    let empty = setup.make_stray(2);
    eventually_async("the stray hears from its peers", || {
        (setup.sentinel(2).state()?["num-other-sentinels"] != "0").then_some(())
    })
    .await;
    let newcomer = RedisRegistry::connect(setup.url_with_one_address(&turns)).await.unwrap();
    for registry in [&newcomer, &running, &newcomer] {
        assert_stays(registry, setup.server(0)).await;
    }
    assert_eq!(empty.calls("eval") + empty.calls("evalsha"), 0);
}

/// No sentinel knows a replica, so the registry redials, and meets the last sentinel several times.
#[tokio::test]
#[ignore = "real fault scenario"]
async fn a_redial_to_a_sentinel_that_lacks_the_service_does_not_fail_the_start() {
    let setup = SentinelSetup::with_defaults(0);
    setup.sentinel(2).command(&["SENTINEL", "REMOVE", setup.name()]);
    let url = setup.url_with_one_address(&[0, 1, 0, 1, 0, 2]);
    assert_stays(&RedisRegistry::connect(url).await.unwrap(), setup.server(0)).await;
    // The only sentinel that this registry meets lacks the service, as with a misspelt name.
    let refused = RedisRegistry::connect(setup.url_with_one_address(&[2])).await;
    assert_matches!(refused, Err(ConnectError::SentinelRefused { .. }));
}
