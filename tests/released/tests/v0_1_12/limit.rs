//! A concurrency limit sheds load inside the forwarding layer.

use axum::{BoxError, Router, error_handling::HandleErrorLayer, http::StatusCode};
use n_and_i_tower::ForwardLayer;
use tower::{ServiceBuilder, limit::GlobalConcurrencyLimitLayer};

fn with_limit(routes: Router, forward: ForwardLayer) -> Router {
    let limit = ServiceBuilder::new()
        .layer(HandleErrorLayer::new(async |_: BoxError| StatusCode::SERVICE_UNAVAILABLE))
        .load_shed()
        .layer(GlobalConcurrencyLimitLayer::new(64));
    routes.layer(limit).layer(forward)
}

#[tokio::test(start_paused = true)]
async fn the_owner_serves_requests_up_to_the_limit_and_refuses_the_rest() {
    use std::{sync::Arc, time::Duration};

    use axum::{Extension, body::Body, http::Request, routing::get};
    use n_and_i_tokio::routing::Permit;
    use tower::ServiceExt;

    let mut peers = super::join();
    let forward = ForwardLayer::new(peers.handle(), |request| {
        request.uri.path().strip_prefix("/rooms/")?.parse::<u64>().ok()
    });
    let handler = async |_: Extension<Arc<Permit>>| {
        tokio::time::sleep(Duration::from_secs(1)).await;
    };
    let router = with_limit(Router::new().route("/rooms/{id}", get(handler)), forward);
    tokio::spawn(async move { while peers.next().await.is_some() {} });
    super::settle().await;

    let mut requests = tokio::task::JoinSet::new();
    for room in 0..100 {
        let request = Request::get(format!("/rooms/{room}")).body(Body::empty()).unwrap();
        requests.spawn(router.clone().oneshot(request));
    }
    let responses = requests.join_all().await;
    let statuses: Vec<_> = responses.iter().flatten().map(|response| response.status()).collect();
    let count = |wanted| statuses.iter().filter(|&&status| status == wanted).count();
    assert_eq!(count(StatusCode::OK), 64);
    assert_eq!(count(StatusCode::SERVICE_UNAVAILABLE), 36);
}
