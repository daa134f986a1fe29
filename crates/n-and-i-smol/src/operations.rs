//! Checks a worker's health, reports its load and failures, drains it, or migrates its group.
//!
//! Most of this starts at the worker's [`Handle`](crate::Handle).
//!
//! ```
//! use n_and_i_smol::Handle;
//! use n_and_i_smol::operations::Status;
//!
//! /// The status code and the body of a health endpoint.
//! fn health(handle: &Handle) -> (u16, String) {
//!     let status: Status = handle.status();
//!     (if status.is_healthy() { 200 } else { 503 }, status.to_string())
//! }
//! ```

pub use n_and_i::{
    BoxError, DrainError, Failure, FailureReport, Load, Moved, RegistrationError, Status,
    WorkerState,
};
