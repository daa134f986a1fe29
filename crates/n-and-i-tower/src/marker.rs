//! The header that tells replicas apart from other callers, and prevents forwarding loops.
//!
//! Replicas of different versions exchange it. On a request, its value is the scheme and authority of the original URI,
//! or `/` if that had none, because an HTTP client takes both from the address that it connects to. On a 421 response,
//! it says that the receiver is not the owner and ran nothing.

use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Uri};

use crate::body::Body;

const MARKER: HeaderName = HeaderName::from_static("n-and-i-forwarded");
const NO_ORIGIN: HeaderValue = HeaderValue::from_static("/");

/// Marks the headers of a request whose URI was `original`.
pub(crate) fn mark(headers: &mut HeaderMap, original: &Uri) {
    let origin = original.authority().map(|authority| match original.scheme() {
        Some(scheme) => format!("{scheme}://{authority}"),
        None => authority.to_string(),
    });
    headers.insert(MARKER, origin.and_then(|it| it.try_into().ok()).unwrap_or(NO_ORIGIN));
}

/// Removes a request's marker and restores its URI. Returns whether the request was forwarded.
pub(crate) fn unmark(head: &mut Parts) -> bool {
    let Some(origin) = head.headers.remove(MARKER) else { return false };
    if let Some(uri) = restore(&origin, &head.uri) {
        head.uri = uri;
    }
    true
}

fn restore(origin: &HeaderValue, received: &Uri) -> Option<Uri> {
    // The path always stays, so that the header cannot lead a request past an outer layer's checks.
    let mut parts = Uri::try_from(origin.as_bytes()).ok()?.into_parts();
    parts.path_and_query = received.path_and_query().cloned();
    Uri::from_parts(parts).ok()
}

/// Returns the answer to a forwarded request for a key that this worker does not own.
pub(crate) fn refusal() -> Response<Body> {
    let mut response = Response::new(Body::default());
    *response.status_mut() = StatusCode::MISDIRECTED_REQUEST;
    response.headers_mut().insert(MARKER, HeaderValue::from_static("not-owner"));
    response
}

pub(crate) fn is_refusal(response: &Response<Body>) -> bool {
    response.status() == StatusCode::MISDIRECTED_REQUEST && response.headers().contains_key(MARKER)
}

/// Makes sure that a handler's response is never taken for a refusal.
pub(crate) fn clear(headers: &mut HeaderMap) {
    headers.remove(MARKER);
}
