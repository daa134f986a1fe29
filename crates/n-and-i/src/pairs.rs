//! The state machine of a worker with [`Pairs`](crate::Pairs), for a program without async code.
//!
//! [`Machine`] does no I/O and reads no clock. The module [`scripts`](crate::scripts) builds and
//! parses its requests to Redis. `docs/guides/embedding.md` in the repository explains a whole
//! program, and how to test it.

#[doc(inline)]
pub use n_and_i_core::{
    AttemptId, Diagnostic, Failure, Job, Lease, Machine, Output, Reason, Rejected,
};

use crate::Stamp;
use crate::registry::{RegistrationError, random};

/// Returns a new stamp for a [`Request`](crate::Request). Every registration needs its own, even a
/// retry.
///
/// # Errors
/// If the operating system provides no random numbers.
pub fn random_stamp() -> Result<Stamp, RegistrationError> {
    random().map(Stamp::from_u128)
}
