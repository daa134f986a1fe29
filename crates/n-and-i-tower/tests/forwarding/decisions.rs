//! Retries, deadlines and guards, in virtual time. Scripted clients stand in for the network.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Channel, Full};
use n_and_i::{Config, MemoryRegistry, Shard};
use n_and_i_tower::{Body, ForwardError, ForwardLayer};
use tokio::time::{Instant, sleep};
use tower::{Layer, ServiceExt, service_fn};

use crate::group::{
    Group, MARKER, OutOfRange, RECIPIENT, hand_over, id_of, key_of, layer, status_and_text,
};
use crate::servers::never_local;
use crate::transport::{send, sized};

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn post(path: &str) -> Request<Body> {
    Request::post(path).body(Body::new(Full::from("abc"))).unwrap()
}

/// Answers with the address of the worker whose state it got, and with the request's body.
pub(crate) async fn handler(request: Request<Body>) -> Result<Response<String>, Infallible> {
    let (head, body) = request.into_parts();
    assert!(head.headers.is_empty(), "{:?}", head.headers);
    let state = head
        .extensions
        .get::<Shard<String>>()
        .map(|shard| shard.with(|text| text.clone()).unwrap());
    Ok(Response::new(format!("{state:?} {:?}", body.collect().await.unwrap().to_bytes())))
}

pub(crate) async fn ask(layer: &ForwardLayer, path: &str) -> (StatusCode, String) {
    status_and_text(layer.layer(service_fn(handler)).oneshot(post(path)).await.unwrap()).await
}

/// Reads each request's body, and delivers it to `receiver`.
pub(crate) fn delivering(sender: ForwardLayer, receiver: &ForwardLayer) -> ForwardLayer {
    let receiver = receiver.layer(service_fn(handler));
    sender.with_client(service_fn(move |request: Request<Body>| {
        let receiver = receiver.clone();
        async move {
            let (head, body) = request.into_parts();
            receiver.oneshot(Request::from_parts(head, body.collect().await.unwrap())).await
        }
    }))
}

fn unanswered(layer: ForwardLayer) -> ForwardLayer {
    layer.with_client(service_fn(|_| pending::<io::Result<Response<Body>>>()))
}

#[tokio::test(start_paused = true)]
async fn at_startup_only_requests_with_a_key_wait_for_an_owner() {
    let (layer, start) = (layer(&Group::new().join("a:1")), Instant::now());
    assert_eq!(ask(&layer, "/health").await.1, r#"None b"abc""#);
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert_eq!(ask(&layer, "/key").await.1, r#"Some("a:1") b"abc""#);
}

#[tokio::test(start_paused = true)]
async fn a_negative_id_has_an_owner() {
    let forward = ForwardLayer::new(Group::new().join_with_partitions("a:1", 4), |_| Some(-1));
    assert_eq!(ask(&forward, "/key").await.1, r#"Some("a:1") b"abc""#);
}

#[tokio::test(start_paused = true)]
async fn a_misdirected_request_is_not_forwarded_again_but_retried_until_the_deadline() {
    let group = Group::new();
    let (_owner, bystander) = (group.owner("a:1").await, group.bystander());
    let forward = layer(&bystander);
    let receiver = forward.clone().with_client(service_fn(never_local));
    let start = Instant::now();
    let (status, text) = ask(&delivering(forward.clone(), &receiver), "/key").await;
    assert_eq!((status.as_u16(), start.elapsed()), (503, TIMEOUT));
    assert!(text.ends_with("another worker answers at the owner's address"), "{text}");

    // The request names the receiver, which does not own the key.
    let id = HeaderValue::try_from(id_of(bystander.handle()).await).unwrap();
    let named =
        receiver.layer(service_fn(handler)).map_request(move |mut request: Request<Body>| {
            request.headers_mut().insert(RECIPIENT, id.clone()).unwrap();
            request
        });
    let (status, text) = ask(&forward.with_client(named), "/key").await;
    assert!(status == 503 && text.ends_with("does not own the key"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_is_served_locally_with_its_body_when_the_partition_arrives() {
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let forward = delivering(layer(&successor), &layer(&group.bystander()));
    let (status, text) = ask(&forward.clone().with_replay_limit(2), "/key").await;
    assert!(status == 503 && text.contains("over the 2 bytes"), "{text}");

    let answer = tokio::spawn(async move { ask(&forward.with_replay_limit(3), "/key").await });
    sleep(SECOND).await;
    hand_over(&owner, &successor).await;
    assert_eq!(answer.await.unwrap().1, r#"Some("bystander.invalid:1") b"abc""#);
}

#[tokio::test(start_paused = true)]
async fn by_default_a_body_of_up_to_1_mib_is_sent_again() {
    let (_owner, forward) = Group::with_owner("a:1").await;
    let refusing = delivering(forward.clone(), &forward).with_timeout(2 * SECOND);
    for (length, is_replayed) in [(1 << 20, true), ((1 << 20) + 1, false)] {
        let request = Request::post("/key").body(sized(length)).unwrap();
        let response = send(&refusing, request).await;
        let error = response.extensions().get::<ForwardError>().unwrap();
        assert_eq!(matches!(error, ForwardError::NoOwner { .. }), is_replayed, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_receiver_reads_a_refused_body_for_two_seconds_so_that_the_connection_is_not_reset() {
    let bystander = Group::new().bystander();
    let id = id_of(bystander.handle()).await;
    let receiver = layer(&bystander).layer(service_fn(never_local));
    let (mut sender, body) = Channel::<bytes::Bytes>::new(1);
    let request =
        Request::post("/key").header(MARKER, "/").header(RECIPIENT, id).body(body).unwrap();
    assert_eq!(receiver.oneshot(request).await.unwrap().status(), 421);
    for _ in 0..3 {
        sleep(SECOND * 65 / 100).await;
        sender.send_data("more".into()).await.unwrap();
    }
    sleep(SECOND / 10).await;
    assert!(sender.send_data("more".into()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_handlers_own_421_is_passed_on() {
    let (owner, forward) = Group::with_owner("a:1").await;
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let receiver = layer(&owner).layer(service_fn(move |_| {
        counter.fetch_add(1, Ordering::SeqCst);
        let response = Response::builder().status(421).header("n-and-i-forwarded", "not-owner");
        std::future::ready(response.body(Body::default()))
    }));
    assert_eq!(ask(&forward.with_client(receiver), "/key").await.0, 421);
    assert_eq!(calls.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_response_with_the_forwarding_header_is_no_refusal_unless_its_status_is_421() {
    let (_owner, forward) = Group::with_owner("a:1").await;
    // An outer layer on the owner may copy a request's headers into the response.
    let mirror = service_fn(async |request: Request<Body>| {
        let mut response = Response::new(Body::default());
        *response.headers_mut() = request.headers().clone();
        Ok::<_, Infallible>(response)
    });
    let response = send(&forward.with_client(mirror), post("/key")).await;
    assert_eq!(response.status(), 200);
    assert!(response.headers().is_empty(), "the client must not learn the owner's id");
}

#[tokio::test(start_paused = true)]
async fn the_deadline_is_the_same_for_local_and_forwarded_requests() {
    let (owner, forward) = Group::with_owner("a:1").await;
    for layer in [layer(&owner), unanswered(forward)] {
        let hanging = service_fn(|_| pending::<io::Result<Response<Body>>>());
        let (service, start) = (layer.with_timeout(3 * SECOND).layer(hanging), Instant::now());
        let response = service.oneshot(post("/key")).await.unwrap();
        assert_eq!((response.status().as_u16(), start.elapsed()), (504, 3 * SECOND));
        assert!(matches!(response.extensions().get(), Some(ForwardError::TimedOut { .. })));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_repeatable_request_is_retried_when_its_unresponsive_owner_is_replaced() {
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let once = unanswered(layer(&successor));
    let repeatable = once.clone().with_retry_if(|_| true);
    let moved = async {
        sleep(SECOND).await;
        hand_over(&owner, &successor).await;
    };
    let (once, repeated, ()) = tokio::join!(ask(&once, "/key"), ask(&repeatable, "/key"), moved);
    assert_eq!((once.0.as_u16(), repeated.0.as_u16()), (504, 200));
}

#[tokio::test(start_paused = true)]
async fn a_repeatable_request_leaves_a_slow_owner_only_for_a_successor_and_with_its_whole_body() {
    for (is_replaced, replay_limit, expected) in
        [(false, 3, ["a:1"].as_slice()), (true, 3, &["a:1", "b:1"]), (true, 2, &["a:1"])]
    {
        let group = Group::new();
        let (owner, successor) = (group.owner("a:1").await, group.join("b:1"));
        successor.handle().force_drain().unwrap();
        let (addresses, attempts) = mpsc::channel();
        let slow = service_fn(move |request: Request<Body>| {
            addresses.send(request.uri().authority().unwrap().to_string()).unwrap();
            async move {
                request.into_body().collect().await.unwrap();
                sleep(10 * SECOND).await;
                Ok::<_, Infallible>(Response::new(Body::default()))
            }
        });
        let forward = layer(&group.bystander()).with_client(slow).with_retry_if(|_| true);
        let forward = forward.with_replay_limit(replay_limit);
        let answer = tokio::spawn(async move { ask(&forward, "/key").await });
        sleep(SECOND).await;
        if is_replaced {
            hand_over(&owner, &successor).await;
        }
        assert_eq!(answer.await.unwrap().0, 200);
        assert_eq!(attempts.try_iter().collect::<Vec<_>>(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hand_off_waits_for_a_handler_that_has_dropped_its_request() {
    for has_state in [true, false] {
        let group = Group::new();
        let (owner, successor) = (group.owner("a:1").await, group.bystander());
        let with_permit = ForwardLayer::new(owner.handle().clone(), key_of);
        let slow = service_fn(|_| async {
            sleep(SECOND * 3 / 2).await;
            Ok::<_, Infallible>(Response::new(Body::default()))
        });
        let layer = if has_state { layer(&owner) } else { with_permit };
        let start = Instant::now();
        let _response = tokio::spawn(layer.layer(slow).oneshot(post("/key")));
        sleep(SECOND / 100).await;
        hand_over(&owner, &successor).await;
        assert!((SECOND * 3 / 2..2 * SECOND).contains(&start.elapsed()), "{:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_stopped_long_ago_still_forwards_a_complete_response() {
    let group = Group::new();
    let (owner, stopped) = (group.owner("a:1").await, group.bystander());
    let forward = delivering(layer(&stopped), &layer(&owner));
    sleep(SECOND).await;
    stopped.handle().stop();
    stopped.handle().after_stop(20 * SECOND).await;
    assert_eq!(ask(&forward, "/key").await.1, r#"Some("a:1") b"abc""#);
    sleep(20 * SECOND).await;
    assert_eq!(ask(&forward, "/key").await.0, 503);
}

#[tokio::test(start_paused = true)]
async fn error_responses_have_the_right_status_and_name_the_cause() {
    async fn fails(layer: ForwardLayer, status: u16, cause: &str) {
        let answer = ask(&unanswered(layer), "/key").await;
        assert!(answer.0 == status && answer.1.contains(cause), "{answer:?}");
    }
    fails(Group::with_owner("no-port").await.1, 500, r#"is "no-port", must be like"#).await;
    fails(Group::with_owner("").await.1, 503, "Config::with_address").await;
    fails(layer(&Group::new().bystander()), 503, "the partition has no owner").await;

    let start = Instant::now();
    let config = Config::new("test", SECOND).unwrap();
    let pairs = n_and_i_tokio::discover(MemoryRegistry::new(), config.clone()).unwrap();
    fails(ForwardLayer::new(pairs.handle(), key_of), 500, "with_partitions").await;
    let peers = n_and_i_tokio::discover(MemoryRegistry::new(), config.with_partitions(4).unwrap());
    let peers = peers.unwrap();
    fails(ForwardLayer::new(peers.handle(), |_| Some(OutOfRange)), 400, "is out of range").await;
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn an_upload_pauses_after_a_refusal_so_that_it_can_be_sent_again() {
    let group = Group::new();
    let (owner, successor) = (group.owner("a:1").await, group.bystander());
    let receiver = layer(&group.bystander()).layer(service_fn(never_local));
    let forward = layer(&successor).with_replay_limit(2).with_client(receiver);
    let (mut sender, body) = Channel::<bytes::Bytes>::new(1);
    let request = Request::post("/key").body(body).unwrap();
    let answer = tokio::spawn(forward.layer(service_fn(handler)).oneshot(request));
    sleep(SECOND).await;
    sender.send_data("abc".into()).await.unwrap();
    drop(sender);
    hand_over(&owner, &successor).await;
    let (_, text) = status_and_text(answer.await.unwrap().unwrap()).await;
    assert_eq!(text, r#"Some("bystander.invalid:1") b"abc""#);
}
