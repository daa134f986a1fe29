//! The layer's errors, and the responses that report them.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::Full;
use n_and_i::LookupError;

use crate::body::Body;

/// The reason why the layer gave up on a request.
///
/// The layer responds with the error's [status](ForwardError::status), and with its message as the
/// body. It also puts the error into the response's extensions, so that an outer layer can log the
/// error or replace the response.
///
/// # gRPC
///
/// A gRPC call gets a `grpc-status` instead of the HTTP status:
///
/// | error | `grpc-status` |
/// |---|---|
/// | [`TimedOut`](Self::TimedOut), [`PermitExpired`](Self::PermitExpired) | `DEADLINE_EXCEEDED` |
/// | [`Broken`](Self::Broken) | `UNKNOWN` |
/// | [`RequestBody`](Self::RequestBody) | `INTERNAL` |
/// | [`Lookup`](Self::Lookup), if your own `Key` implementation maps the key to no partition | `INVALID_ARGUMENT` |
/// | any other, all of which mean that the call did not run | `UNAVAILABLE` |
///
/// A caller cannot conclude from `UNAVAILABLE` alone that its call did not run. The caller's own
/// gRPC library also reports that code if its connection to the replica breaks.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForwardError {
    /// No owner accepted the request before the deadline. The request did not run, and the status
    /// is 503.
    #[error("no owner took the request within {timeout:?}: {last}")]
    NoOwner {
        /// The timeout that expired: the layer's, or the `grpc-timeout` of a gRPC call.
        timeout: Duration,
        /// Why the last attempt failed.
        #[source]
        last: Miss,
    },
    /// The request was refused, and could not be retried because its body exceeded the [replay
    /// limit](crate::ForwardLayer::with_replay_limit). The request did not run, and the status
    /// is 503.
    #[error(
        "the request was refused and cannot be retried, because its body is over the {limit} bytes \
         that the layer keeps for a retry: see `ForwardLayer::with_replay_limit`"
    )]
    NotReplayable {
        /// The layer's replay limit, in bytes.
        limit: usize,
    },
    /// The local handler or the owner did not respond before the deadline. The request may have
    /// run, and the status is 504.
    #[error("no response within {timeout:?}: the request may have run")]
    TimedOut {
        /// The timeout that expired: the layer's, or the `grpc-timeout` of a gRPC call.
        timeout: Duration,
    },
    /// The handler's [`Permit`](n_and_i::Permit) expired before the response was ready, so the
    /// layer [cancelled the handler](crate::ForwardLayer#when-a-permit-expires). The request
    /// may have run, and the status is 504.
    #[error(
        "the handler was cancelled, because its partition has moved or its lease has expired: the \
         request may have run (`Config::with_time_to_finish` sets how long a move waits)"
    )]
    PermitExpired,
    /// The connection to the owner broke before the response arrived. The request may have run, and
    /// the status is 502.
    #[error("the connection to the owner broke: the request may have run")]
    Broken(#[source] Arc<dyn Error + Send + Sync>),
    /// The request body could not be read from the caller, or ended early. A handler may have read
    /// the first part of it. The status is 400.
    #[error("cannot read the request's body")]
    RequestBody,
    /// The owner has published an address that the layer cannot use. The request did not run, and
    /// the status is 500.
    #[error("the owner's address is {address:?}, must be {expected}")]
    BadAddress {
        /// The published address.
        address: String,
        /// A description of the addresses that the layer accepts.
        expected: &'static str,
    },
    /// Looking up the key's owner failed with an error that a retry cannot fix. The request did not
    /// run.
    ///
    /// The status depends on the cause:
    ///
    /// - 400 if your own `Key` implementation maps the key to no partition.
    /// - 503 if the worker has stopped.
    /// - 500 if the group or its registry does not support owner lookups.
    #[error(transparent)]
    Lookup(LookupError),
    /// The request would have to wait for an owner, but too many requests are already waiting. The
    /// request did not run, and the status is 503.
    #[error("the owner is not available, and {limit} requests are already waiting")]
    TooManyWaiting {
        /// The layer's [waiting limit](crate::ForwardLayer::with_waiting_limit).
        limit: usize,
    },
    /// This worker is shutting down, and no other worker is left to take over its partitions. The
    /// request did not run, and the status is 503.
    #[error("the last replica is shutting down")]
    NoSuccessor,
    /// The caller did not finish sending the request body before the deadline. This only applies to
    /// small bodies, which the layer [reads before it routes the
    /// request](crate::ForwardLayer::new). The request did not run, and the status is 408.
    #[error("the request's body did not arrive within {timeout:?}")]
    SlowRequestBody {
        /// The timeout that expired: the layer's, or the `grpc-timeout` of a gRPC call.
        timeout: Duration,
    },
}

/// The reason why one attempt to deliver a request to its owner failed.
///
/// The attempt did not run the request, so the layer retries until the deadline.
/// [`ForwardError::NoOwner`] holds the reason for the last attempt.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Miss {
    /// The key's partition currently has no owner, for example because it is moving between
    /// workers.
    #[error("the partition has no owner")]
    Unassigned,
    /// The partition's state is still being loaded, or the registry has not yet said who the owner
    /// is.
    #[error(
        "the partition's state is still loading, its owner is not known yet, or the closure passed \
         to `run_each` never calls `serve`"
    )]
    Loading,
    /// The owner has published no address.
    #[error("the owner has published no address: set one with `Config::with_address`")]
    NoAddress,
    /// The connection to the owner could not be established.
    #[error("cannot connect to the owner")]
    Unreachable(#[source] Arc<dyn Error + Send + Sync>),
    /// The replica that received the forwarded request does not own the key.
    #[error("the replica at the owner's address does not own the key")]
    Misdirected,
    /// Reading the owners from the registry failed or timed out.
    #[error("cannot read the owners from the registry")]
    Lookup(#[source] LookupError),
    /// The forwarded request reached a different worker than the one that it was meant for. This
    /// happens if another process has taken over the address of a crashed owner.
    #[error("another worker answers at the owner's address")]
    OtherWorker,
    /// The owner's server refused the request with GOAWAY or `REFUSED_STREAM`, or closed the
    /// connection before the request was written.
    #[error("the owner's server did not accept the request")]
    Unprocessed(#[source] Arc<dyn Error + Send + Sync>),
    /// The owner holds the partition, but has not called
    /// [`KeyedState::serve`](n_and_i::KeyedState::serve) on the `KeyedState` that was passed to its
    /// layer.
    #[error(
        "the owner is not serving its `KeyedState`: the closure passed to `run_each` must call \
         `KeyedState::serve` on the same state that was passed to the layer"
    )]
    NotServed,
}

impl ForwardError {
    /// Returns the HTTP status of the response for this error. 502 and 504 mean that the request
    /// may have run.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::RequestBody | Self::Lookup(LookupError::NoPartition { .. }) => {
                StatusCode::BAD_REQUEST
            }
            Self::NoOwner { .. }
            | Self::NotReplayable { .. }
            | Self::TooManyWaiting { .. }
            | Self::NoSuccessor
            | Self::Lookup(LookupError::Stopped) => StatusCode::SERVICE_UNAVAILABLE,
            Self::BadAddress { .. } | Self::Lookup(_) => StatusCode::INTERNAL_SERVER_ERROR,
            Self::SlowRequestBody { .. } => StatusCode::REQUEST_TIMEOUT,
            Self::Broken(_) => StatusCode::BAD_GATEWAY,
            Self::TimedOut { .. } | Self::PermitExpired => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        let mut response = Response::new(Body::new(Full::from(self.to_string())));
        *response.status_mut() = self.status();
        let text = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(CONTENT_TYPE, text);
        response.extensions_mut().insert(self);
        response
    }
}
