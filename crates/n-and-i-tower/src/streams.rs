//! Relays an owner's response or upgraded connection, and ends it when this replica shuts down.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt, select, try_join};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use http_body::SizeHint;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use n_and_i::Handle;
use tokio::io::copy_bidirectional;

use crate::body::{Body, NextFrame};
use crate::headers::remove_hop_by_hop;
use crate::lanes::Lane;

/// Returns the response for the caller. It may stream for `grace` after the worker's stop, or after its own start if
/// that is later.
pub(crate) fn relay(
    request: &mut Parts,
    mut response: Response<Body>,
    worker: &Handle,
    grace: Duration,
) -> Response<Body> {
    let cutoff =
        worker.after_stop(Duration::ZERO).then(move |()| tokio::time::sleep(grace)).boxed();
    let is_switching = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    let is_tunnel = request.method == Method::CONNECT && response.status().is_success();
    remove_hop_by_hop(response.headers_mut(), is_switching);
    let lane = response.extensions_mut().remove::<Arc<Lane>>();
    if (is_switching || is_tunnel)
        && let Some(caller) = request.extensions.remove()
        && let Some(owner) = response.extensions_mut().remove()
    {
        tokio::spawn(async move {
            select(pin!(splice(caller, owner)), cutoff).await;
            drop(lane);
        });
        return response;
    }
    response.map(|body| Body::new(Relayed { body, cutoff: cutoff.fuse() }))
}

/// Copies between two upgraded connections. After an error both are closed, which is how their ends learn of it.
async fn splice(caller: OnUpgrade, owner: OnUpgrade) {
    if let Ok((caller, owner)) = try_join(caller, owner).await {
        copy_bidirectional(&mut TokioIo::new(caller), &mut TokioIo::new(owner)).await.ok();
    }
}

struct Relayed {
    body: Body,
    cutoff: Fuse<BoxFuture<'static, ()>>,
}

impl http_body::Body for Relayed {
    type Data = Bytes;
    type Error = tower::BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if self.cutoff.is_terminated() || self.cutoff.poll_unpin(cx).is_ready() {
            // An error, so that the caller never takes a part for the whole response.
            return Poll::Ready(Some(Err("the forwarding replica is shutting down".into())));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
