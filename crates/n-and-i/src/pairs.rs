//! The state machine of a worker with [`Pairs`](crate::Pairs), for a program without async code.
//!
//! [`Machine`] does no I/O and reads no clock. The module [`scripts`](crate::scripts) builds and
//! parses its requests to Redis. `docs/guides/embedding.md` in the repository explains a whole
//! program, and how to test it.
//!
//! # Requests to Redis
//!
//! | request | build it with | then |
//! |---|---|---|
//! | `Output::Register` | `Call::register`, with a new [`random_stamp`] each time, and `Request::with_idempotency_key` | Pass the reply of `scripts::parse` to `handle_reply`, or the error's `idempotent_failure()` to `handle_failure`. |
//! | `Output::HandOff` | `Call::hand_off` | Pass the reply of `scripts::parse_hand_off` to `handle_hand_off`, or the error's `failure()` to `handle_failure`. If `handle_hand_off` returns an id, use that id from now on. |
//! | the result of `left` | `Call::release` | Exit. |
//!
//! # Handing the index over
//!
//! [`Machine::handle_stop`] shuts a worker down at once, and the group rebalances. To hand the
//! index to a successor instead, without a pause of the group, a loop needs all four steps:
//!
//! 1. Create the machine with `standing_by`, so that a new process can take an index over.
//! 2. Call `handle_leave` to shut down, and keep the loop running. Jobs get up to one and a half
//!    intervals, so a longer job must wrap up once `is_live` is false.
//! 3. Call `handle_drained` whenever `lease` returns `None` and no job runs, also before a
//!    shutdown.
//! 4. Once `is_stopped` is true, send the release if `left` returns one.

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
