//! The primary that sentinels name.

use std::time::Duration;

use n_and_i_test_support::{SentinelSetup, eventually};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use crate::support::{builder_at, connected, counted, group, recovers};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "real fault scenario"]
async fn registrations_follow_a_sentinel_failover() {
    let setup = SentinelSetup::start();
    let url = setup.urls()[0].replace("redis://", "redis-sentinel://");
    let builder = builder_at(&format!("{url}?sentinelServiceName={}", setup.name()));
    let (_client, registry) = connected(&builder).await;
    let config = group(Duration::from_secs(60));
    recovers(&registry, &config).await;
    let first = eventually("the sentinels agree on a primary", || setup.primary());
    assert_eq!(counted(setup.server(first)), 1);

    setup.fail_over();
    let primary = setup.failed_over(first);
    // The old primary may still count a registration, until it learns that it was replaced.
    let before = setup.server(primary).calls("evalsha");
    eventually("a registration reaches the new primary", || {
        block_in_place(|| Handle::current().block_on(recovers(&registry, &config)));
        (setup.server(primary).calls("evalsha") > before).then_some(())
    });
}
