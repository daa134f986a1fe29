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
