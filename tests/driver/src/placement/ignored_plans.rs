//! A store that ignores the placement plans in its requests.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use n_and_i::partitions::{Answer, Request, ViewReply, ViewRequest};
use n_and_i::{Group, LeaseStore, RegistrationError};
use n_and_i_test_support::paused::{partitions, pass};
use n_and_i_test_support::{Link, Server};

use crate::fixtures::fleet::Fleet;

/// Removes the plan from each request, and counts the requests.
struct Store {
    inner: Link,
    requests: AtomicU32,
}

impl LeaseStore for Store {
    const KIND: &'static str = "without plans";

    async fn execute(
        &self,
        group: &Group,
        mut request: Request,
    ) -> Result<Answer, RegistrationError> {
        self.requests.fetch_add(1, Relaxed);
        pass(0.005).await;
        request.planned = None;
        self.inner.execute(group, request).await
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.inner.execute_view(group, request).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_grants_beyond_max_partitions_causes_no_request_storm() {
    let inner = Server::new().link().with_views();
    let store = Arc::new(Store { inner, requests: 0.into() });
    let config = partitions(12).with_max_partitions(3).unwrap();
    let fleet = Fleet::of_three(Arc::clone(&store), config).await;
    store.requests.store(0, Relaxed);
    let (counts, requests) = (fleet.counts_after_seconds(50.0).await, store.requests.load(Relaxed));
    assert!(counts == [3, 3, 3] && requests < 140, "{counts:?} after {requests} requests");
    assert_eq!(fleet.workload.take_moves(), 0);
}
