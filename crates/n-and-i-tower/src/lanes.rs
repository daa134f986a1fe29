//! Gives each forwarded HTTP/2 request a connection of its own, and reuses it afterwards.
//!
//! hyper's client would put all callers on one connection to an owner. They would then share its limit on streams and its
//! flow-control window, so that a few long streams or one unread upload could block all others.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::uri::Authority;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_util::client::legacy::{self, connect::HttpConnector};

use crate::body::Body;

/// A client that is used for one owner, and so has at most one connection.
type Client = legacy::Client<HttpConnector, Body>;

/// Bounds the clients that are kept for owners that are gone. An idle client closes its connection by itself.
const MAX_IDLE: usize = 1_024;

pub(crate) struct Lanes {
    builder: legacy::Builder,
    connector: HttpConnector,
    /// Least recently used first.
    idle: Mutex<VecDeque<(Option<Authority>, Client)>>,
}

impl Lanes {
    pub(crate) fn new(builder: legacy::Builder, connector: HttpConnector) -> Arc<Self> {
        Arc::new(Self { builder, connector, idle: Mutex::default() })
    }

    /// Sends a request. Its lane stays taken for as long as either body, or the response's extensions, exist.
    pub(crate) async fn send(
        self: Arc<Self>,
        request: Request<Body>,
    ) -> Result<Response<Body>, legacy::Error> {
        let lane = Arc::new(self.take(request.uri().authority().cloned()));
        let request = request.map(|body| keep(Arc::clone(&lane), body));
        let mut response = lane.client.request(request).await?;
        response.extensions_mut().insert(Arc::clone(&lane));
        Ok(response.map(|body| keep(lane, Body::new(body))))
    }

    fn take(self: Arc<Self>, owner: Option<Authority>) -> Lane {
        let mut idle = self.idle();
        let position = idle.iter().rposition(|(other, _)| *other == owner);
        let reused = position.and_then(|position| idle.remove(position));
        drop(idle);
        let client = reused.map_or_else(|| self.builder.build(self.connector.clone()), |it| it.1);
        Lane { lanes: self, owner, client }
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<(Option<Authority>, Client)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client that is taken until this is dropped.
pub(crate) struct Lane {
    lanes: Arc<Lanes>,
    owner: Option<Authority>,
    client: Client,
}

impl Drop for Lane {
    fn drop(&mut self) {
        let mut idle = self.lanes.idle();
        idle.push_back((self.owner.take(), self.client.clone()));
        let evicted = (idle.len() > MAX_IDLE).then(|| idle.pop_front());
        drop(idle);
        drop(evicted);
    }
}

/// Returns the same body, which now owns the lane.
fn keep(lane: Arc<Lane>, body: Body) -> Body {
    Body::new(body.map_err(move |error| {
        let _owned = &lane;
        error
    }))
}
