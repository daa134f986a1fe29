//! The headers that tell replicas apart from other callers, name the intended worker, and prevent
//! forwarding loops. Replicas of different versions exchange them.
//!
//! The marker is `n-and-i-forwarded`. On a request, its value is the scheme and authority of the
//! original URI, or `/` if that had none, because an HTTP client takes both from the address that
//! it connects to. On a 421 response, it says that the receiver ran nothing, and why.
//!
//! `n-and-i-recipient` holds the id of the worker that the request is meant for. An address alone
//! does not identify a worker: after a crash, a process of another group may get it. The id has a
//! header of its own, because older versions parse the marker as a URI. They send no id, so a
//! request without one is accepted. Only if a request has no room for that header does the id go
//! into the marker, as a query that older versions ignore.

use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Uri, Version};
use n_and_i::{Handle, WorkerId};

use crate::body::Body;

const MARKER: HeaderName = HeaderName::from_static("n-and-i-forwarded");
const RECIPIENT: HeaderName = HeaderName::from_static("n-and-i-recipient");
const NO_ORIGIN: HeaderValue = HeaderValue::from_static("/");
const NOBODY: HeaderValue = HeaderValue::from_static("nobody");
const NOT_OWNER: HeaderValue = HeaderValue::from_static("not-owner");
const NOT_SERVED: HeaderValue = HeaderValue::from_static("not-served");
const OTHER_WORKER: HeaderValue = HeaderValue::from_static("other-worker");
/// What comes between the origin and the id in a marker that holds both.
const RECIPIENT_QUERY: &str = "/?recipient=";
/// The most headers that hyper's HTTP/1 server accepts by default.
const HEADER_LIMIT: usize = 100;

/// Who has sent a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    Client,
    /// A replica that means this worker, or names none.
    Replica,
    /// Holds `None` if the id is malformed.
    ReplicaForOtherWorker(Option<WorkerId>),
    /// A replica that checks whether this process still answers.
    Ping,
}

/// Marks the headers of a request whose URI was `original`.
pub(crate) fn mark(headers: &mut HeaderMap, original: &Uri) {
    let origin = original.authority().map(|authority| match original.scheme() {
        Some(scheme) => format!("{scheme}://{authority}"),
        None => authority.to_string(),
    });
    headers.insert(MARKER, origin.and_then(|origin| origin.try_into().ok()).unwrap_or(NO_ORIGIN));
}

/// Names the only worker that may serve a request.
pub(crate) fn address_to(headers: &mut HeaderMap, worker: WorkerId) {
    if let Ok(id) = worker.to_string().try_into() {
        headers.insert(RECIPIENT, id);
    }
}

/// Makes every worker refuse a request.
pub(crate) fn address_to_nobody(headers: &mut HeaderMap) {
    headers.insert(RECIPIENT, NOBODY);
}

/// Joins the two headers of an HTTP/1.1 request, if that keeps it within the server's usual limit.
pub(crate) fn fit_header_limit(headers: &mut HeaderMap) {
    if headers.len() == HEADER_LIMIT + 1
        && let Some(joined) = joined_marker(headers)
    {
        headers.insert(MARKER, joined);
        headers.remove(RECIPIENT);
    }
}

fn joined_marker(headers: &HeaderMap) -> Option<HeaderValue> {
    let origin = headers.get(MARKER)?.to_str().ok()?;
    let recipient = headers.get(RECIPIENT)?.to_str().ok()?;
    // The bare authority of a `CONNECT` would be no URI with a query.
    if !origin.contains('/') {
        return None;
    }
    format!("{}{RECIPIENT_QUERY}{recipient}", origin.trim_end_matches('/')).try_into().ok()
}

/// Returns the text that names the intended worker. It is empty if the header is not text.
fn recipient(headers: &HeaderMap) -> Option<&str> {
    if let Some(recipient) = headers.get(RECIPIENT) {
        return Some(recipient.to_str().unwrap_or_default());
    }
    let (_, recipient) = headers.get(MARKER)?.to_str().ok()?.split_once(RECIPIENT_QUERY)?;
    Some(recipient)
}

/// Tells who has sent a request that `receiver` has got, and restores a forwarded request's URI.
pub(crate) fn read(head: &mut Parts, receiver: &Handle) -> Sender {
    let Some(origin) = head.headers.get(MARKER) else { return Sender::Client };
    if let Some(uri) = restore(origin, &head.uri) {
        head.uri = uri;
    }
    let Some(recipient) = recipient(&head.headers) else { return Sender::Replica };
    if NOBODY == recipient {
        return Sender::Ping;
    }
    let worker = u128::from_str_radix(recipient, 16).ok().map(WorkerId::from_u128);
    if worker.is_some() && worker == receiver.worker_id() {
        Sender::Replica
    } else {
        Sender::ReplicaForOtherWorker(worker)
    }
}

/// Removes the headers of a forwarded request.
pub(crate) fn unmark(headers: &mut HeaderMap) {
    headers.remove(MARKER);
    headers.remove(RECIPIENT);
}

fn restore(origin: &HeaderValue, received: &Uri) -> Option<Uri> {
    // Take only the scheme and the authority from the header, and keep the received path. An outer
    // layer may have authorized the request by its path, and a forged header must not change the
    // path after that check.
    let mut parts = Uri::try_from(origin.as_bytes()).ok()?.into_parts();
    parts.path_and_query = received.path_and_query().cloned();
    Uri::from_parts(parts).ok()
}

/// Why a receiver has not run a forwarded request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    NotOwner,
    /// The receiver owns the key, but has never served its state. Older versions take a reason that
    /// they do not know for `NotOwner`, and retry likewise.
    NotServed,
    OtherWorker,
}

impl Refusal {
    /// Returns the refusal that `response` is, if it is one.
    pub(crate) fn of(response: &Response<Body>) -> Option<Self> {
        if response.status() != StatusCode::MISDIRECTED_REQUEST {
            return None;
        }
        let reason = response.headers().get(MARKER)?;
        if reason == OTHER_WORKER {
            Some(Self::OtherWorker)
        } else if reason == NOT_SERVED {
            Some(Self::NotServed)
        } else {
            Some(Self::NotOwner)
        }
    }

    /// Returns the refusal of a request of this version.
    pub(crate) fn answer(self, version: Version) -> Response<Body> {
        let mut response = Response::new(Body::default());
        *response.status_mut() = StatusCode::MISDIRECTED_REQUEST;
        let reason = match self {
            Self::NotOwner => NOT_OWNER,
            Self::NotServed => NOT_SERVED,
            Self::OtherWorker => OTHER_WORKER,
        };
        response.headers_mut().insert(MARKER, reason);
        // The sender pools its connections by address. If the intended worker has taken this
        // process's address over, only a new connection leads to that worker.
        if self == Self::OtherWorker && version == Version::HTTP_11 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// Makes sure that a handler's response is never taken for a refusal.
pub(crate) fn clear(headers: &mut HeaderMap) {
    headers.remove(MARKER);
}
