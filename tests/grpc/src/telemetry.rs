//! How calls count in `n_and_i_requests_total`. Their HTTP status is 200 even if they fail.

use std::convert::identity;
use std::time::Duration;

use n_and_i_test_support::eventually_async;
use tonic::Code;

use crate::clock::PacedClock;
use crate::replicas::Replica;
use crate::reports::Reports;
use crate::service::{Chat, unary};
use crate::{MINUTE, assert_status};

#[tokio::test(start_paused = true)]
async fn a_call_counts_once_at_its_response_head_with_any_status() {
    let reports = Reports::default();
    let _capturing = reports.capture();
    let (owner, front) = Replica::pair(identity).await;
    let _clock = PacedClock::start();
    for (replica, expected) in [(&owner, "local=3"), (&front, "forwarded=3")] {
        unary(&replica.address, "Join", None).await.unwrap();
        unary(&replica.address, "Other", None).await.unwrap_err();
        let _open_stream = Chat::open(&replica.address).await;
        assert_eq!(reports.take_counts(), expected);
    }
    assert_eq!(reports.take_failures(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_call_counts_by_the_error_that_the_layer_gives_it() {
    let reports = Reports::default();
    let _capturing = reports.capture();
    let (mut owner, front) =
        Replica::pair(|layer| layer.with_timeout(Duration::from_millis(100))).await;
    let _clock = PacedClock::start();

    let (result, ()) = tokio::join!(unary(&front.address, "Hang", Some(MINUTE)), async {
        owner.until_called().await;
        owner.link.cut().await;
    });
    assert_status(&result.unwrap_err(), Code::Unknown, "may have run");
    assert_eq!(reports.take_counts(), "unknown=1");

    let status = unary(&front.address, "Join", Some(MINUTE)).await.unwrap_err();
    assert_status(&status, Code::Unavailable, "no owner took the request");
    assert_eq!(reports.take_counts(), "not-executed=1");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_counts_as_abandoned_and_names_the_owner() {
    let reports = Reports::default();
    let _capturing = reports.capture();
    let (owner, front) = Replica::pair(identity).await;
    let _clock = PacedClock::start();

    tokio::select! {
        result = unary(&front.address, "Hang", None) => panic!("the call has ended: {result:?}"),
        () = owner.until_called() => {}
    }
    let event = eventually_async("the call is logged", || reports.take_failures().pop()).await;
    let address = &owner.link.address;
    assert_eq!(event, format!("address={address} failures=1 group=rooms outcome=abandoned"));
    assert_eq!(reports.take_counts(), "abandoned=1");
}
