//! Requests whose callers have given up.
//!
//! A slow server and a silent one look alike. Closing the connection does not stop a slow server's work, and the next
//! session must compile the functions again. Workers that reconnected after every timeout would keep that server
//! overloaded, and fill its `max_connections`. So a request outlives its caller, and its connection can be reused.

use std::task::{Context, Poll, Waker};
use std::time::Instant;

use futures_lite::future::Boxed;
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, PgConnection};

use crate::error::is_statement_error;
use crate::timeout::{STEP, within};

/// A request that owns its connection until the reply or the timeout.
pub(super) struct InFlight {
    pub(super) reply: Boxed<(PgConnection, sqlx::Result<PgRow>)>,
    opened: Instant,
    sent: Instant,
}

impl InFlight {
    pub(super) fn new(mut connection: PgConnection, opened: Instant, sql: String) -> Self {
        let reply = Box::pin(async move {
            let row = sqlx::raw_sql(AssertSqlSafe(sql)).fetch_one(&mut connection);
            let row = within(STEP, "reply", row).await.flatten();
            (connection, row)
        });
        Self { reply, opened, sent: Instant::now() }
    }
}

/// The abandoned requests that the server may still be working on.
#[derive(Default)]
pub(super) struct Abandoned(Vec<InFlight>);

impl Abandoned {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn push(&mut self, request: InFlight) {
        self.0.push(request);
    }

    /// Removes the finished requests and discards their replies. Passes each healthy connection to `reuse`, with the
    /// time at which it was opened.
    pub(super) fn collect(&mut self, mut reuse: impl FnMut(PgConnection, Instant)) {
        let mut context = Context::from_waker(Waker::noop());
        self.0.retain_mut(|request| {
            let Poll::Ready((connection, row)) = request.reply.as_mut().poll(&mut context) else {
                return true;
            };
            if row.as_ref().err().is_none_or(is_statement_error) {
                reuse(connection, request.opened);
            }
            false
        });
    }

    /// Closes the connections whose requests were sent before `time`.
    pub(super) fn close_before(&mut self, time: Instant) {
        self.0.retain(|request| request.sent >= time);
    }
}
