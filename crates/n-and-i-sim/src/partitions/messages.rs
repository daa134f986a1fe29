//! Translates between the messages of a [`Worker`] and those of the simulated network.
//!
//! A worker numbers its lease requests and its view requests separately, but the network has a
//! single sequence of attempt ids for both. So lease requests get the even ids, and view requests
//! the odd ids.

use n_and_i::partitions::{self, ViewReply, ViewRequest, Worker};
use n_and_i_core::{AttemptId, Instant};

use crate::server::{Answer, Request};

/// An event for a loop around a [`Worker`], from
/// [`Host::receive`](crate::embedding::Host::receive).
///
/// Pass it to the code that handles such events in production, or to [`apply`](Self::apply).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Input {
    /// The store has answered a lease request.
    Answer {
        /// The request's number.
        number: u64,
        /// The answer.
        answer: partitions::Answer,
    },
    /// A lease request has failed with a transient error.
    Failure {
        /// The request's number.
        number: u64,
    },
    /// The store has replied to a view request.
    ViewReply {
        /// The request's number.
        number: u64,
        /// The reply.
        reply: ViewReply,
    },
    /// A view request has failed.
    ViewFailure {
        /// The request's number.
        number: u64,
    },
    /// The process is asked to shut down gracefully, as by `SIGTERM`.
    Shutdown,
}

impl Input {
    /// Calls the worker's method for this event.
    pub fn apply(self, worker: &mut Worker, now: Instant) {
        match self {
            Self::Answer { number, answer } => worker.handle_answer(now, number, answer),
            Self::Failure { number } => worker.handle_failure(now, number, false),
            Self::ViewReply { number, reply } => worker.handle_view_reply(now, number, reply),
            Self::ViewFailure { number } => worker.handle_view_failure(now, number),
            Self::Shutdown => worker.handle_leave(now),
        }
    }

    pub(crate) fn from_answer(attempt: AttemptId, answer: Answer) -> Self {
        let number = attempt.get() / 2;
        match answer {
            Answer::Leased(answer) => Self::Answer { number, answer: *answer },
            Answer::Viewed(reply) => Self::ViewReply { number, reply },
            _ if attempt.get().is_multiple_of(2) => Self::Failure { number },
            _ => Self::ViewFailure { number },
        }
    }
}

pub(crate) fn lease_request(request: partitions::Request) -> Request {
    let attempt = AttemptId::new(request.number.wrapping_mul(2));
    Request::Lease { attempt, request: Box::new(request) }
}

pub(crate) fn view_request(number: u64, request: ViewRequest) -> Request {
    let attempt = AttemptId::new(number.wrapping_mul(2) + 1);
    Request::View { attempt, request: Box::new(request) }
}
