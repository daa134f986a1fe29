//! Warnings about addresses that cannot lead to their worker.

use std::time::Duration;

use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Link, Log, Server};
use n_and_i_tokio::Handle;
use tracing::subscriber::set_default;

use super::{Starts, owners, run_each};
use crate::fixtures::events::logged;

/// Starts a worker that joins at once and looks owners up.
async fn member(registry: &Link, address: &str) -> Handle {
    let config = partitions(4).with_address(address).unwrap().with_standby(Duration::ZERO);
    let handle = run_each(join(registry.clone(), config));
    owners(&handle).await;
    handle
}

#[tokio::test(start_paused = true)]
async fn a_wildcard_address_is_logged_once() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let registry = Server::new().link().with_views();
    for address in ["http://[::]:80", "10.0.0.0:80"] {
        run_each(registry.join(address));
    }
    pass(60.0).await;
    assert_eq!(logged(&log, "address is a wildcard"), ["WARN address=http://[::]:80 group=feeds"]);
}

#[tokio::test(start_paused = true)]
async fn a_shared_address_is_logged_once_by_its_workers_and_by_a_gateway() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let registry = Server::new().link().with_views();
    for address in ["service:80", "service:80", "other:80"] {
        member(&registry, address).await;
    }
    pass(45.0).await;
    let warning = "WARN address=service:80 group=feeds workers=2";
    assert_eq!(logged(&log, "address is shared"), [warning; 2]);
    let gateway = registry.gateway(4);
    gateway.refresh_owners().await.unwrap();
    member(&registry, "another:80").await;
    pass(60.0).await;
    gateway.refresh_owners().await.unwrap();
    assert_eq!(log.count("address is shared"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_restart_with_the_same_address_is_not_logged() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let registry = Server::new().link().with_views();
    let gateway = registry.gateway(4);
    let mut worker = member(&registry, "a").await;
    pass(30.0).await;
    // A permit keeps the first worker in the group until its drain deadline.
    let _permit = super::permit(&worker, 0).await;
    for (restart, seconds) in [30, 30, 1, 1, 4, 30].into_iter().enumerate() {
        worker.stop();
        if restart > 0 {
            // A forced stop tells the registry nothing, like a crash.
            worker.stop();
        }
        worker = member(&registry, "a").await;
        for _ in 0..seconds {
            gateway.refresh_owners().await.unwrap();
            pass(1.0).await;
        }
    }
    assert_eq!(log.count("address is shared"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_gateway_logs_each_shared_address_and_one_that_is_shared_again() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let registry = Server::new().link().with_views();
    // These workers look no owner up, so only the gateway warns.
    let start = |address: &str| {
        let config = partitions(8).with_address(address).unwrap().with_standby(Duration::ZERO);
        run_each(join(registry.clone(), config))
    };
    let gateway = registry.gateway(8);
    let warnings_after_a_minute = async || {
        pass(60.0).await;
        gateway.refresh_owners().await.unwrap();
        log.count("address is shared")
    };

    let [first, ..] = ["a", "a", "b", "b"].map(start);
    assert_eq!(warnings_after_a_minute().await, 2);
    let _others = ["c", "c"].map(start);
    assert_eq!(warnings_after_a_minute().await, 3);
    first.stop();
    assert_eq!(warnings_after_a_minute().await, 3);
    start("a");
    assert_eq!(warnings_after_a_minute().await, 4);
}
