//! Only a replica can set the scheme and the authority of a request's URI.

use axum::Router;
use axum::extract::Request;
use http::{HeaderMap, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use n_and_i_tower::{Body, ForwardLayer};
use tower::ServiceExt;

use crate::clock::PacedClock;
use crate::group::{Group, MARKER, RECIPIENT, id_of, layer, status_and_text};
use crate::servers::listen;
use crate::telemetry::reports::Reports;

const FORGED: &str = "https://admin.example";

/// Answers with the URI and the names of the headers that the handler sees.
fn mirror(layer: ForwardLayer) -> Router {
    let show = async |uri: Uri, headers: HeaderMap| {
        let mut names: Vec<_> = headers.keys().map(http::HeaderName::as_str).collect();
        names.retain(|name| *name != "host");
        format!("{uri} {names:?}")
    };
    Router::new().fallback(show).layer(layer)
}

/// Serves an owner and another replica. Returns the id and the address of each, in that order.
async fn serve_pair() -> [(String, String); 2] {
    let ((at_owner, owner_address), (at_other, other_address)) = (listen().await, listen().await);
    let group = Group::new();
    let (owner, other) = (group.owner(&owner_address).await, group.bystander());
    let ids = (id_of(owner.handle()).await, id_of(other.handle()).await);
    for (listener, worker) in [(at_owner, &owner), (at_other, &other)] {
        tokio::spawn(axum::serve(listener, mirror(layer(worker))).into_future());
    }
    [(ids.0, owner_address), (ids.1, other_address)]
}

/// Returns the status, and the body followed by the headers.
async fn get(uri: &str, is_http2: bool, headers: &[(&str, &str)]) -> (StatusCode, String) {
    let mut request = Request::get(uri);
    for &(name, value) in headers {
        request = request.header(name, value);
    }
    let client = Client::builder(TokioExecutor::new()).http2_only(is_http2).build_http();
    let response = client.request(request.body(Body::default()).unwrap()).await.unwrap();
    let headers = response.headers().clone();
    let (status, text) = status_and_text(response).await;
    (status, format!("{text}\n{headers:?}"))
}

#[tokio::test(start_paused = true)]
async fn a_marker_without_an_id_is_removed_and_its_request_is_routed_and_counted() {
    let reports = Reports::default();
    let _capturing = reports.capture();
    let [(_, owner), (_, other)] = serve_pair().await;
    let _clock = PacedClock::start();
    for (address, path, count) in
        [(&owner, "/key", "local=1"), (&other, "/key", "forwarded=1"), (&other, "/health", "")]
    {
        let uri = format!("http://{address}{path}");
        for (is_http2, seen) in [(false, path), (true, &uri)] {
            let (status, text) = get(&uri, is_http2, &[(MARKER, FORGED)]).await;
            assert!(status == 200 && text.starts_with(&format!("{seen} []\n")), "{status} {text}");
            assert_eq!(reports.take_counts(), count);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_guessed_id_is_refused_and_no_response_reveals_the_right_one() {
    let replicas = serve_pair().await;
    let _clock = PacedClock::start();
    let assert_hides_ids = |text: &str| {
        assert!(replicas.iter().all(|(id, _)| !text.contains(id)), "{text}");
    };
    for (_, address) in &replicas {
        let uri = format!("http://{address}/key");
        assert_hides_ids(&get(&uri, false, &[]).await.1);
        for (guess, reason) in [
            ("76ea0d89620895273d450ab8ce7800ec", "other-worker"),
            ("no-number", "other-worker"),
            ("", "other-worker"),
            // This is a ping.
            ("nobody", "not-owner"),
        ] {
            let joined = format!("{FORGED}/?recipient={guess}");
            for headers in [&[(MARKER, FORGED), (RECIPIENT, guess)][..], &[(MARKER, &joined)]] {
                let (status, text) = get(&uri, false, headers).await;
                assert!(status == 421 && text.contains(reason), "{headers:?}: {status} {text}");
                assert_hides_ids(&text);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stacked_layers_can_both_route_by_the_original_host() {
    let (outer, inner) = (Group::new(), Group::new());
    let (outer, inner) = tokio::join!(outer.owner("a:1"), inner.owner("a:1"));
    // The outer layer would find a key if it saw the owner's address as the host.
    let outer_layer = ForwardLayer::new(outer, |head| {
        (head.uri.host() != Some("inner.example")).then_some(0_u64)
    });
    let request = Request::get("http://a:1/key")
        .header(MARKER, "https://inner.example")
        .header(RECIPIENT, id_of(inner.handle()).await);
    let router = mirror(layer(&inner)).layer(outer_layer);
    let response = router.oneshot(request.body(Body::default()).unwrap()).await.unwrap();
    assert_eq!(status_and_text(response).await.1, "https://inner.example/key []");
}
