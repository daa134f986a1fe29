//! Sends requests through the user's client, and determines whether a failed request may have run.
//!
//! A GOAWAY error alone does not prove that the request has not run. hyper queues a request's head,
//! and then checks the connection once more. If another thread has read a GOAWAY in between, hyper
//! reports that error, although the server may still accept the stream.
//!
//! hyper polls the body only after this check. So if the body has been polled, a GOAWAY error did
//! not come from the check, and does prove that the request has not run.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response, Version};
use http_body::{Body as _, SizeHint};
use hyper_util::client::legacy::connect::capture_connection;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, Service, ServiceExt};

use super::failure::{self, Unprocessed};
use crate::body::{Body, NextFrame};
use crate::marker::Refusal;

#[derive(Clone)]
pub(crate) struct Custom(BoxCloneSyncService<Request<Body>, Response<Body>, BoxError>);

impl Custom {
    pub(super) fn new<C, B>(client: C) -> Self
    where
        C: Service<Request<Body>, Response = Response<B>> + Clone + Send + Sync + 'static,
        C::Error: Into<BoxError>,
        C::Future: Send + 'static,
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let service = client.map_response(|response: Response<B>| response.map(Body::new));
        Self(BoxCloneSyncService::new(service.map_err(Into::into)))
    }

    pub(super) async fn send(&self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        // A GOAWAY error can only be trusted if hyper has polled the body (see the module docs),
        // but hyper never polls an empty body. So for HTTP/2, hide that the body is empty, at the
        // cost of one empty frame. A safe request without a body, such as a GET, does not need
        // this, because it is allowed to run twice.
        let needs_no_proof = request.method().is_safe() && request.body().is_end_stream();
        let hides_end = request.version() == Version::HTTP_2 && !needs_no_proof;
        let was_polled = Arc::new(AtomicBool::new(false));
        let mut request = request.map(|body| {
            Body::new(Watched { body, hides_end, was_polled: Arc::clone(&was_polled) })
        });
        let connection = capture_connection(&mut request);

        let response = self.0.clone().oneshot(request).await.map_err(|error| {
            let trusts_go_away = needs_no_proof || was_polled.load(Ordering::Acquire);
            let is_unprocessed = failure::was_never_written(&*error)
                || failure::is_refused_stream(&*error)
                || (trusts_go_away && failure::is_go_away(&*error));
            if is_unprocessed { Unprocessed(error).into() } else { error }
        })?;
        // The wrong worker has answered, so stop using this connection. If the intended worker has
        // taken over the address, only a new connection can reach it. This works only with
        // `hyper-util`'s client.
        if Refusal::of(&response) == Some(Refusal::OtherWorker)
            && let Some(connected) = &*connection.connection_metadata()
        {
            connected.poison();
        }
        Ok(response)
    }
}

/// A body that records its first poll.
struct Watched {
    body: Body,
    hides_end: bool,
    was_polled: Arc<AtomicBool>,
}

impl http_body::Body for Watched {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        self.hides_end = false;
        self.was_polled.store(true, Ordering::Release);
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        !self.hides_end && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
