//! `key_after` finds the same key in a path as the handler does.

use std::fmt::Debug;
use std::str::FromStr;
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::response::Result;
use axum::routing::{any, post};
use futures_util::FutureExt;
use http::{Request, StatusCode};
use n_and_i::{KeyedState, MemoryStorage};
use n_and_i_core_support::damage::search;
use n_and_i_tower::{Body, ForwardLayer, key_after, state_response};
use tower::ServiceExt;

use crate::clock::PacedClock;
use crate::group::{Group, status_and_text};
use crate::servers::{client, listen};

/// The pieces of generated segments: plain text, escapes, broken escapes and invalid UTF-8.
const PIECES: &[&str] = &[
    "a", "7", "0", "-", "+", ".", "@", ":", ";", "=", "ü", "%", "%4", "%zz", "%37", "%2B", "%2D",
    "%40", "%20", "%2F", "%2f", "%3F", "%25", "%00", "%C3%BC", "%C3", "%FF",
];

fn key<K: FromStr>(prefix: &str, uri: &str) -> Option<K> {
    key_after(prefix)(&Request::get(uri).body(()).unwrap().into_parts().0)
}

#[test]
fn the_key_is_the_decoded_segment_however_the_prefix_ends() {
    for (uri, expected) in [
        ("/users/ann", Some("ann")),
        ("/users/ann/", Some("ann")),
        ("https://shop.example/users/ann/posts?after=/7", Some("ann")),
        ("/users/ann?after=/7", Some("ann")),
        ("/users/u7%40example.com", Some("u7@example.com")),
        ("/users/a%2Fb+c/posts", Some("a/b+c")),
        ("/users/%2540", Some("%40")),
        ("/users/%FF", None),
        ("/users/", None),
        ("/users", None),
        ("/users-online", None),
        ("/v1/users/ann", None),
    ] {
        for prefix in ["/users/", "/users", "users"] {
            assert_eq!(key::<String>(prefix, uri).as_deref(), expected, "{uri} after {prefix}");
        }
    }
    assert_eq!(key("/v1/rooms", "/v1/rooms/%37/events"), Some(7));
    assert_eq!(key::<u8>("/rooms/", "/rooms/256"), None);
    assert_eq!(["/", ""].map(|prefix| key(prefix, "/7/events")), [Some(7); 2]);
}

/// Asserts that `key_after` finds the key that the handlers of `router` answer with, or no key if
/// axum calls none of them.
fn assert_agrees<K: FromStr + Debug>(router: &Router, uri: &str) {
    let request = Request::get(uri).body(Body::default()).unwrap();
    let answer = async { status_and_text(router.clone().oneshot(request).await.unwrap()).await };
    let (status, text) = answer.now_or_never().unwrap();
    let found = key::<K>("/users", uri).map(|key| format!("{key:?}"));
    assert_eq!(found, status.is_success().then_some(text), "{uri}");
}

#[test]
fn the_key_equals_that_of_axums_path_for_generated_segments() {
    let [texts, numbers] = [
        any(async |Path(key): Path<String>| format!("{key:?}")),
        any(async |Path(key): Path<i64>| format!("{key:?}")),
    ]
    .map(|show| {
        Router::new().route("/users/{key}", show.clone()).route("/users/{key}/posts", show)
    });
    search(|damage| {
        let random = &mut damage.random;
        let segment: String = (0..random.below(4)).map(|_| random.pick(PIECES)).collect();
        let uri = format!("/users/{segment}{}", random.pick(&["", "/posts", "?a=/b"]));
        assert_agrees::<String>(&texts, &uri);
        assert_agrees::<i64>(&numbers, &uri);
    });
}

type Visits = KeyedState<MemoryStorage<String, u64>>;

async fn visit(visits: State<Visits>, Path(name): Path<String>) -> Result<String> {
    let update = visits.update(&name, |count| {
        *count += 1;
        Ok(format!("{name} {count}"))
    });
    update.await.map_err(state_response)?
}

#[tokio::test(start_paused = true)]
async fn each_spelling_of_a_key_reaches_its_owner_through_each_replica() {
    let (group, storage) = (Group::new(), MemoryStorage::new());
    let mut addresses = Vec::new();
    for _ in 0..3 {
        let (listener, address) = listen().await;
        let peers = group.discover(&address, 31);
        let visits = Visits::new(peers.handle(), storage.clone());
        let router = Router::new().route("/users/{name}", post(visit)).with_state(visits.clone());
        let router = router.layer(ForwardLayer::for_state(visits.clone(), key_after("/users")));
        tokio::spawn(axum::serve(listener, router).into_future());
        tokio::spawn(peers.run_each(async move |partition| visits.serve(&partition).await));
        addresses.push(address);
    }
    tokio::time::sleep(Duration::from_secs(10)).await;
    let _clock = PacedClock::start();
    let client = client();
    for user in 0..10 {
        let mut count = 0;
        for address in &addresses {
            for at_sign in ["@", "%40"] {
                let uri = format!("http://{address}/users/u{user}{at_sign}example.com");
                let response = client.request(Request::post(uri).body(Body::default()).unwrap());
                count += 1;
                let expected = (StatusCode::OK, format!("u{user}@example.com {count}"));
                assert_eq!(status_and_text(response.await.unwrap()).await, expected);
            }
        }
    }
}
