//! The lease protocols of n-and-i as sans-IO state machines: `no_std`, with no clock and no random numbers.
//!
//! Use this crate to run workers in your own event loop or simulator. Most services use the `n-and-i` crate instead.
//! Start with the `partitions` module, behind the feature of the same name. The [`Machine`] at the crate root runs
//! the pairs protocol, which needs no allocator. [`rules`] explains both.
//!
//! Call a `handle_*` method for each input, then `poll_output` until it returns `None`. Then sleep until
//! `poll_timeout` or the next input:
//!
//! ```
//! # #[cfg(feature = "partitions")] {
//! use std::time::Duration;
//! use n_and_i_core::partitions::{Machine, Output, Table, Terms};
//! use n_and_i_core::{Instant, ServerTime, WorkerId};
//!
//! let terms = Terms::new(Duration::from_secs(5), 256)?;
//! let mut now = Instant::ORIGIN; // your monotonic clock
//! let id = WorkerId::from_u128(0x4b1c); // a random number
//! let drain_timeout = Duration::from_secs(20);
//! let mut machine = Machine::new(id, terms, now, Duration::ZERO, drain_timeout);
//! let mut table: Option<Table> = None; // in your registry
//! let lease = 'owned: loop {
//!     while let Some(output) = machine.poll_output() {
//!         match output {
//!             Output::Own(lease) => break 'owned lease,
//!             Output::Ask(request) => {
//!                 // A registry with this worker alone in it. Here a real caller sends the request and waits.
//!                 let at = ServerTime::from_micros(1_800_000_000_000_000 + now.as_nanos() / 1_000);
//!                 let answer = Table::answer(&mut table, terms, &request, at, Some(1));
//!                 machine.handle_answer(now, request.number, answer);
//!             }
//!             _ => {} // diagnostics, and the deadline read below
//!         }
//!     }
//!     now = machine.poll_timeout().ok_or("it has stopped")?; // here a real caller sleeps
//!     machine.handle_timeout(now);
//! };
//! assert_eq!(lease.partitions.to_string(), "0-255");
//! # }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The `partitions` module lists what a complete worker adds to this loop.
//!
//! # Time and failures
//!
//! Every input takes the current time as an [`Instant`], counted from an origin of your choice. Read the clock
//! *after* waiting, and use a clock that counts during system suspend, such as `n_and_i::boot_time`.
//!
//! Report a failed request with `handle_failure`. The machine retries with backoff, and expires the lease if no
//! renewal succeeds in time. Close a connection that timed out, or you will mistake its late reply for the next one.

#![no_std]

#[cfg(feature = "partitions")]
extern crate alloc;

mod pairs;
#[cfg(feature = "partitions")]
pub mod partitions;
#[cfg(feature = "partitions")]
pub mod placement;
pub mod rules;
mod time;
mod timing;
mod worker_id;

pub use pairs::hand_off::{HandOff, HandOffReply, Left, News, Place};
pub use pairs::machine::Machine;
pub use pairs::output::{Diagnostic, Lease, Output, Reason};
pub use pairs::registration::{AttemptId, Failure, InvalidReply, Rejected, Reply, Stamp};
pub use pairs::share::{Pair, Share};
pub use time::{Instant, ServerTime};
pub use timing::{Timing, TimingError};
pub use worker_id::WorkerId;

#[cfg(test)]
extern crate std;
