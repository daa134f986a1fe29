//! Replaces the database of the example's task, for tests in virtual time. Every write succeeds.

use std::cell::RefCell;
use std::future::{Ready, ready};
use std::time::Duration;

use n_and_i_tokio::BoxError;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const CLAIM: Statement = Statement(Vec::new());
pub(crate) const STORE: Statement = Statement(Vec::new());

// A test on the paused clock has one thread.
thread_local! {
    /// The value of each stored reading.
    pub(crate) static READINGS: RefCell<Vec<i64>> = const { RefCell::new(Vec::new()) };
}

pub(crate) struct PgPool;

/// The parameters of a statement.
pub(crate) struct Statement(Vec<i64>);

impl Statement {
    pub(crate) fn bind(mut self, parameter: i64) -> Self {
        self.0.push(parameter);
        self
    }
}

pub(crate) fn query(statement: Statement) -> Statement {
    statement
}

pub(crate) fn write(_: &PgPool, Statement(parameters): Statement) -> Ready<Result<(), BoxError>> {
    if let [_id, _token, value] = parameters[..] {
        READINGS.with_borrow_mut(|readings| readings.push(value));
    }
    ready(Ok(()))
}
