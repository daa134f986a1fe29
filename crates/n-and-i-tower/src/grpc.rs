//! The layer's gRPC support: recognising a call, and ending a call with a status.
//!
//! A gRPC client maps the HTTP statuses 502, 503 and 504 all to `UNAVAILABLE`, which the usual
//! retry policy retries. So the layer sends a gRPC status instead, whose code shows whether the
//! call may have run. Only the statuses from this module carry that meaning, because clients also
//! generate `UNAVAILABLE` themselves.

pub(crate) mod messages;
pub(crate) mod timeout;

use std::fmt::Write;

use http::header::{ACCEPT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use n_and_i::LookupError;

use crate::body::Body;
use crate::error::ForwardError;

const MEDIA_TYPE: &str = "application/grpc";
const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The status codes that the layer sends.
#[derive(Clone, Copy)]
pub(crate) enum Code {
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    Internal = 13,
    Unavailable = 14,
}

/// Returns whether the headers are those of a gRPC request or response. gRPC-Web does not count.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    let Some(content_type) = headers.get(CONTENT_TYPE) else { return false };
    let suffix = content_type.as_bytes().strip_prefix(MEDIA_TYPE.as_bytes());
    matches!(suffix, Some([] | [b'+' | b';', ..]))
}

/// Returns whether tonic-web has translated this gRPC request from gRPC-Web.
///
/// tonic-web sets no request extension that would show this. But it always overwrites
/// `Accept-Encoding` with the value that is checked here.
pub(crate) fn is_from_tonic_web(headers: &HeaderMap) -> bool {
    is_grpc(headers)
        && headers.get(ACCEPT_ENCODING).is_some_and(|codings| codings == "identity,deflate,gzip")
}

/// Returns the trailers-only response for a call that the layer gives up on.
pub(crate) fn error_response(error: ForwardError) -> Response<Body> {
    let code = match error {
        ForwardError::TimedOut { .. } | ForwardError::PermitExpired => Code::DeadlineExceeded,
        ForwardError::Broken(_) => Code::Unknown,
        ForwardError::RequestBody => Code::Internal,
        ForwardError::Lookup(LookupError::NoPartition { .. }) => Code::InvalidArgument,
        // Clients retry `UNAVAILABLE`, so use it only for calls that have not run. There is no
        // wildcard arm, so that a new error variant cannot get this code by accident.
        ForwardError::NoOwner { .. }
        | ForwardError::NotReplayable { .. }
        | ForwardError::TooManyWaiting { .. }
        | ForwardError::NoSuccessor
        | ForwardError::SlowRequestBody { .. }
        | ForwardError::BadAddress { .. }
        | ForwardError::Lookup(_) => Code::Unavailable,
    };
    let mut response = Response::new(Body::default());
    *response.headers_mut() = status(code, &error.to_string());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    response.extensions_mut().insert(error);
    response
}

/// Returns the `grpc-status` and `grpc-message` fields that end a call.
pub(crate) fn status(code: Code, message: &str) -> HeaderMap {
    let mut encoded = String::new();
    for byte in message.bytes() {
        if byte != b'%' && (b' '..=b'~').contains(&byte) {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").ok();
        }
    }
    let mut fields = HeaderMap::new();
    fields.insert(STATUS, HeaderValue::from(code as u16));
    if let Ok(encoded) = encoded.try_into() {
        fields.insert(MESSAGE, encoded);
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_content_types_are_recognised_but_grpc_web_is_not() {
        let is_call = |suffix| {
            let content_type = format!("{MEDIA_TYPE}{suffix}").try_into().unwrap();
            is_grpc(&HeaderMap::from_iter([(CONTENT_TYPE, content_type)]))
        };
        assert_eq!(
            ["", "+proto", ";a=b", "-web", "x"].map(is_call),
            [true, true, true, false, false]
        );
    }

    #[test]
    fn a_status_message_is_percent_encoded() {
        assert_eq!(status(Code::Unknown, "5 µs\n%")[MESSAGE], "5 %C2%B5s%0A%25");
    }
}
