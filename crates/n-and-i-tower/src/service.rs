//! The service that the layer puts around the user's.

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use tower::{BoxError, Service, ServiceExt};

use crate::attempts::Attempts;
use crate::body::Body;
use crate::layer::ForwardLayer;
use crate::marker;
use crate::route::{self, Routed};

/// The service that a [`ForwardLayer`] makes. It fails only if the inner service does.
///
/// It is always ready, and waits for a clone of the inner service only for local requests. So forwarded requests do not
/// count against an inner concurrency limit, where two replicas could block each other.
#[derive(Clone, Debug)]
pub struct Forward<S> {
    pub(crate) inner: S,
    pub(crate) layer: Arc<ForwardLayer>,
}

impl<S, In, Out> Service<Request<In>> for Forward<S>
where
    S: Service<Request<Body>, Response = Response<Out>> + Clone + Send + 'static,
    S::Future: Send,
    In: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    Out: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<In>) -> Self::Future {
        let inner = self.inner.clone().map_response(|response: Response<Out>| {
            let mut response = response.map(Body::new);
            marker::clear(response.headers_mut());
            response
        });
        Box::pin(respond(Arc::clone(&self.layer), inner, request.map(Body::new)))
    }
}

async fn respond<S>(
    layer: Arc<ForwardLayer>,
    inner: S,
    request: Request<Body>,
) -> Result<Response<Body>, S::Error>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    let (mut head, body) = request.into_parts();
    let was_forwarded = marker::unmark(&mut head);
    let key = (layer.key_of)(&head);
    let request = Request::from_parts(head, body);
    let Some(key) = key else { return inner.oneshot(request).await };

    let mut attempts = Attempts::default();
    let response = tokio::time::timeout(layer.timeout, async {
        let routed = if was_forwarded {
            route::receive(&layer, &key, request).await
        } else {
            route::find_owner(&layer, &key, request, &mut attempts).await?
        };
        Ok(match routed {
            Routed::Answered(response) => Ok(response),
            Routed::Local { mut request, guard } => {
                request.extensions_mut().extend(guard.clone());
                attempts.begin();
                // The handler may drop its request early, so `guard` lives until it has answered.
                inner.oneshot(request).await
            }
        })
    });
    match response.await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => Ok(attempts.give_up(error).into_response()),
        Err(_) => Ok(attempts.time_out(layer.timeout).into_response()),
    }
}
