//! What is logged if the registry renews leases, but its views fail.

use std::time::Duration;

use n_and_i::RegistrationError;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Log, Server};
use n_and_i_tokio::Config;
use tracing::subscriber::set_default;

use super::{Starts, run_each};
use crate::fixtures::events::logged;

const ADDRESS: &str = "address not published";
const PLACEMENT: &str = "placement request failed";
const LOOKUP: &str = "owners not refreshed";

/// Asserts that this is the only one of the three warnings, and that it was logged at the attempts
/// 1, 2, 4, 8 and so on.
#[track_caller]
fn assert_only_warning(log: &Log, message: &str, error: &str) {
    let expected: Vec<_> = (0..log.count(message).max(3))
        .map(|index| format!("WARN attempt={} error={error} group=feeds", 1 << index))
        .collect();
    assert_eq!(logged(log, message), expected);
    let all: usize = [ADDRESS, PLACEMENT, LOOKUP].iter().map(|other| log.count(other)).sum();
    assert_eq!(all, expected.len(), "{message} must be the only warning");
}

#[tokio::test(start_paused = true)]
async fn a_view_request_that_times_out_is_logged_by_its_purpose() {
    for (config, message) in [
        (partitions(4).with_address("a").unwrap(), ADDRESS),
        (partitions(4).with_load_balancing(), PLACEMENT),
    ] {
        let log = Log::default();
        let _logging = set_default(log.clone());
        let worker = run_each(join(Server::new().link().with_view_latency(1e6), config));
        pass(300.0).await;
        assert_only_warning(&log, message, &RegistrationError::NoAnswer.to_string());
        (0..2).for_each(|_| worker.stop());
        pass(1.0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_refresh_is_logged_with_its_cause_by_workers_and_gateways() {
    for is_gateway in [false, true] {
        let log = Log::default();
        let _logging = set_default(log.clone());
        let registry = Server::new().link().with_views();
        let worker = run_each(join(registry.clone(), partitions(4).with_load_balancing()));
        pass(15.0).await;
        let own_link = registry.server().link().with_views();
        let gateway = own_link.gateway(4);
        pass(1.0).await;
        if is_gateway {
            own_link.cut();
        } else {
            registry.cut();
        }
        let mut error = String::new();
        for _ in 0..5 {
            let refresh = if is_gateway {
                gateway.refresh_owners().await
            } else {
                worker.refresh_owners().await
            };
            error = refresh.unwrap_err().to_string();
        }
        assert!(error.ends_with("the link is cut"), "{error}");
        assert_only_warning(&log, LOOKUP, &error);
        (0..2).for_each(|_| worker.stop());
        pass(1.0).await;
    }
}

/// A singleton balances by default, so its user has not asked for plans.
#[tokio::test(start_paused = true)]
async fn a_singleton_logs_neither_failed_placement_requests_nor_that_it_shares_by_count() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let config = Config::singleton("feeds", Duration::from_secs(5)).unwrap();
    let worker = run_each(join(Server::new().link().with_view_latency(1e6), config));
    pass(15.0).await;
    // A singleton needs a plan only while its work fails.
    let report = worker.record_failure(0, "refused");
    (0..2).for_each(|_| report.failed_again("refused"));
    pass(120.0).await;
    assert_eq!([PLACEMENT, "shares by count"].map(|message| log.count(message)), [0, 0]);
}
