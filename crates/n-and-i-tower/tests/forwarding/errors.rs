//! What a caller and an operator learn when the layer gives up. In virtual time.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

use futures_util::future::join_all;
use h2::Reason;
use http::{Method, Request, Response};
use http_body::Body as _;
use http_body_util::{BodyExt, Channel};
use n_and_i::Config;
use n_and_i_test_support::Log;
use n_and_i_tokio::TestRegistry;
use n_and_i_tower::{Body, ForwardError, ForwardLayer, Miss};
use tokio::time::{Instant, sleep, timeout};
use tower::{BoxError, Layer, ServiceExt, service_fn};

use crate::bodies::{End, Script, receive};
use crate::decisions::{ask, delivering};
use crate::group::{Group, OutOfRange, key_of, layer, status_and_text};
use crate::replies::{Reply, replying, replying_after};
use crate::servers::never_local;
use crate::telemetry::reports::Reports;
use crate::transport::{Ending, http2, send, sized};

const SECOND: Duration = Duration::from_secs(1);

/// Gives the layer an owner that reads each upload to its end or its error, and then replies.
fn reading_first(layer: &ForwardLayer, reply: fn() -> Option<Response<Body>>) -> ForwardLayer {
    layer.clone().with_client(service_fn(move |request: Request<Body>| async move {
        receive(request.into_body()).await;
        reply().ok_or_else(|| BoxError::from("the connection broke"))
    }))
}

fn refusal() -> Option<Response<Body>> {
    let response = Response::builder().status(421).header("n-and-i-forwarded", "not-owner");
    response.body(Body::default()).ok()
}

async fn call(layer: &ForwardLayer, headers: &[(&str, &str)], body: Script) -> Response<Body> {
    let mut request = Request::post("/key");
    for &(name, value) in headers {
        request = request.header(name, value);
    }
    layer.layer(service_fn(never_local)).oneshot(request.body(body).unwrap()).await.unwrap()
}

const GRPC: (&str, &str) = ("content-type", "application/grpc");

#[tokio::test(start_paused = true)]
async fn each_error_has_its_documented_status_grpc_code_and_outcome() {
    let reports = Reports::default();
    let _capturing = reports.capture();
    let stopped = Group::new().bystander();
    stopped.handle().stop();
    // A stopped worker still looks up owners for a while.
    stopped.handle().after_stop(60 * SECOND).await;
    let (_owner, forward) = Group::with_owner("a:1").await;
    let forward = forward.with_timeout(2 * SECOND);
    let pairs = TestRegistry::new().discover(Config::new("pairs", SECOND).unwrap()).unwrap();
    let out_of_range =
        ForwardLayer::new(Group::new().join_with_partitions("a:1", 4), |_| Some(OutOfRange));
    let (refused, broken) = (reading_first(&forward, refusal), reading_first(&forward, || None));
    let unreachable = replying(&forward, Reply::ConnectError(ErrorKind::TimedOut));
    let bad_address = replying(&Group::with_owner("no-port").await.1, Reply::Answer);

    let whole: fn() -> Script = || Script::new(&[b"abc"], End::Complete);
    let cut_off: fn() -> Script = || Script::new(&[b"abc"], End::Error);
    let small_cut_off: fn() -> Script = || Script::new(&[b"abc"], End::Error).with_length(4);
    let stalled: fn() -> Script = || Script::new(&[b"abc"], End::Stall).with_length(4);
    let did_not_run = (503, "14", "not-executed");
    for (variant, layer, body, (status, code, outcome)) in [
        ("NoOwner", unreachable.clone(), whole, did_not_run),
        ("TooManyWaiting", unreachable.with_waiting_limit(0), whole, did_not_run),
        ("NotReplayable", refused.clone().with_replay_limit(2), whole, did_not_run),
        ("Lookup(Stopped", replying(&layer(&stopped), Reply::Answer), whole, did_not_run),
        ("TimedOut", replying(&forward, Reply::Silence), whole, (504, "4", "unknown")),
        ("Broken", broken.clone(), whole, (502, "2", "unknown")),
        // The last attempt did not run, but the first one may have.
        (
            "Broken",
            broken.clone().with_retry_if(|_| true).with_replay_limit(2),
            whole,
            (502, "2", "unknown"),
        ),
        ("RequestBody", broken.clone(), cut_off, (400, "13", "invalid")),
        ("RequestBody", refused, cut_off, (400, "13", "invalid")),
        ("RequestBody", broken.clone(), small_cut_off, (400, "13", "invalid")),
        ("SlowRequestBody", broken, stalled, (408, "14", "invalid")),
        ("Lookup(NoPartition", out_of_range, whole, (400, "3", "invalid")),
        (
            "Lookup(Pairs",
            ForwardLayer::new(pairs.handle(), key_of),
            whole,
            (500, "14", "not-executed"),
        ),
        ("BadAddress", bad_address, whole, (500, "14", "not-executed")),
    ] {
        let plain = call(&layer, &[], body()).await;
        let grpc = call(&layer, &[GRPC, ("grpc-timeout", "3S")], body()).await;
        for response in [&plain, &grpc] {
            let error = response.extensions().get::<ForwardError>().unwrap();
            assert!(format!("{error:?}").starts_with(variant), "{error:?} must be {variant}");
        }
        assert_eq!(reports.take_counts(), format!("{outcome}=2"), "{variant}");

        let message = plain.extensions().get::<ForwardError>().unwrap().to_string();
        assert_eq!(plain.headers()["content-type"], "text/plain; charset=utf-8");
        assert_eq!(status_and_text(plain).await, (status.try_into().unwrap(), message));
        assert_eq!(grpc.status(), 200);
        assert_eq!(grpc.headers()["grpc-status"], code, "{variant}");
        assert_eq!(grpc.headers()["content-type"], GRPC.1);
        assert!(grpc.headers().contains_key("grpc-message"));
    }
}

#[tokio::test(start_paused = true)]
async fn every_request_that_no_owner_took_says_why_the_last_attempt_failed() {
    let (_owner, forward) = Group::with_owner("a:1").await;
    let forward = forward.with_timeout(2 * SECOND);
    let unreachable: fn(&Miss) -> bool = |miss| matches!(miss, Miss::Unreachable(_));
    let unprocessed: fn(&Miss) -> bool = |miss| matches!(miss, Miss::Unprocessed(_));
    let other_worker: fn(&Miss) -> bool = |miss| matches!(miss, Miss::OtherWorker);
    let no_connection = Reply::ConnectError(ErrorKind::TimedOut);
    for (reply, is_expected) in [
        (no_connection, unreachable),
        (Reply::OtherWorker, other_worker),
        (Reply::Http2Error(Ending::Reset(Reason::REFUSED_STREAM)), unprocessed),
    ] {
        // Most requests for an unreachable owner only wait for the attempts of others.
        let layer = replying_after(&forward, no_connection, reply);
        let requests = (0..20).map(async |number| {
            sleep(number * SECOND / 100).await;
            call(&layer, &[], Script::new(&[], End::Complete)).await
        });
        for response in join_all(requests).await {
            match response.extensions().get() {
                Some(ForwardError::NoOwner { last, .. }) if is_expected(last) => {}
                error => panic!("{reply:?} gave {error:?}"),
            }
        }
    }
}

/// hyper can report a GOAWAY for a request that it has queued, and that the server still accepts.
/// It has not read the request's body in that case.
#[tokio::test(start_paused = true)]
async fn a_custom_clients_goaway_before_it_reads_the_body_repeats_only_a_safe_empty_request() {
    let (_owner, forward) = Group::with_owner("a:1").await;
    for (reason, method, length, status) in [
        (Reason::NO_ERROR, Method::GET, 0, 200),
        (Reason::NO_ERROR, Method::GET, 3, 502),
        (Reason::NO_ERROR, Method::POST, 0, 502),
        (Reason::REFUSED_STREAM, Method::POST, 0, 502),
    ] {
        let go_away = Reply::Http2Error(Ending::GoAway { last_stream: 0, reason });
        let layer = replying_after(&forward, go_away, Reply::Answer);
        let response = send(&layer, http2(method.clone(), "/key", sized(length))).await;
        assert_eq!(response.status(), status, "{method} of {length} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn an_owners_504_reaches_the_caller_unchanged() {
    let (_owner, forward) = Group::with_owner("a:1").await;
    let reply = || Response::builder().status(504).body(Body::default()).ok();
    for headers in [&[GRPC][..], &[]] {
        let body = Script::new(&[], End::Complete);
        let response = call(&reading_first(&forward, reply), headers, body).await;
        assert_eq!(response.status(), 504);
        assert!(response.extensions().get::<ForwardError>().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn a_grpc_call_waits_for_an_owner_for_the_layers_timeout_and_runs_for_its_own() {
    let (_owner, forward) = Group::with_owner("a:1").await;
    let refuse = Reply::ConnectError(ErrorKind::ConnectionRefused);
    for (reply, headers, seconds) in [
        (refuse, &[GRPC, ("grpc-timeout", "50S")][..], 30),
        (refuse, &[GRPC, ("grpc-timeout", "5S")], 5),
        (Reply::Silence, &[GRPC, ("grpc-timeout", "50S")], 50),
        (Reply::Silence, &[("grpc-timeout", "50S")], 30),
    ] {
        let (layer, start) = (replying(&forward, reply), Instant::now());
        let response = call(&layer, headers, Script::new(&[b"abc"], End::Complete)).await;
        assert_eq!(start.elapsed().as_secs(), seconds, "{reply:?} {headers:?}");
        let Some(ForwardError::NoOwner { timeout, .. } | ForwardError::TimedOut { timeout }) =
            response.extensions().get()
        else {
            panic!("{response:?} must be a timeout");
        };
        assert_eq!(*timeout, Duration::from_secs(seconds));
    }
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_grpc_call_without_a_deadline_starts_after_its_last_message() {
    let owner = Group::new().owner("a:1").await;
    let read_and_hang = service_fn(async |request: Request<Body>| {
        let mut body = request.into_body();
        while !body.is_end_stream() && body.frame().await.is_some() {}
        pending::<io::Result<Response<Body>>>().await
    });
    let (mut sender, slow) = Channel::<bytes::Bytes>::new(1);
    tokio::spawn(async move {
        sender.send_data("a".into()).await.unwrap();
        sleep(40 * SECOND).await;
    });
    let whole = Script::new(&[b"a"], End::Complete);
    for (body, seconds) in [(Body::new(slow), 70), (Body::new(whole), 30)] {
        let request = Request::post("/key").header(GRPC.0, GRPC.1).body(body).unwrap();
        let start = Instant::now();
        let response = timeout(100 * SECOND, layer(&owner).layer(read_and_hang).oneshot(request));
        assert_eq!(response.await.unwrap().unwrap().headers()["grpc-status"], "4");
        assert_eq!(start.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn the_worker_warns_of_a_live_owner_that_requests_do_not_reach_until_one_does() {
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    let (_owner, forward) = Group::with_owner("a:1").await;
    let (_stranger, elsewhere) = Group::with_owner("a:1").await;
    let (_malformed_owner, malformed) = Group::with_owner("no-port").await;
    let warnings_after_requests = async |layer: ForwardLayer| {
        log.take_lines();
        for _ in 0..30 {
            timeout(SECOND / 10, ask(&layer, "/key")).await.ok();
            sleep(SECOND / 5).await;
        }
        (log.count("peer is unreachable"), log.count("peer is no longer unreachable"))
    };

    for failing in [
        replying(&forward, Reply::ConnectError(ErrorKind::TimedOut)),
        delivering(forward.clone(), &replying(&elsewhere, Reply::Answer)),
    ] {
        assert_eq!(warnings_after_requests(failing).await, (1, 0));
        assert_eq!(warnings_after_requests(reading_first(&forward, refusal)).await, (0, 1));
    }
    for reply in [Reply::Silence, Reply::Break] {
        assert_eq!(warnings_after_requests(replying(&forward, reply)).await, (0, 0), "{reply:?}");
    }
    assert_eq!(warnings_after_requests(replying(&malformed, Reply::Answer)).await, (1, 0));
}
