//! The lease protocols of n-and-i as sans-IO state machines: `no_std`, with no clock and no random
//! numbers.
//!
//! Use this crate to run workers in your own event loop or simulator. Most services use the
//! `n-and-i` crate instead. Start with `partitions::Worker`, behind the feature `partitions`. It is
//! a complete worker, with load balancing, owner lookups, and drains that take it out of service.
//! The [`Machine`] at the crate root runs the pairs protocol, which needs no allocator. [`rules`]
//! explains both protocols.
//!
//! Call a `handle_*` method for each input, then `poll_output` until it returns `None`. Then sleep
//! until `poll_timeout` or the next input. Run each job under a hold, which keeps its partition
//! from moving:
//!
//! ```
//! # #[cfg(feature = "partitions")] {
//! use std::time::Duration;
//! use n_and_i_core::partitions::worker::{Output, Settings};
//! use n_and_i_core::partitions::{Notes, Table, Terms, Worker};
//! use n_and_i_core::{Instant, ServerTime};
//! # mod n_and_i {
//! #     pub fn random_worker_id() -> std::io::Result<n_and_i_core::WorkerId> {
//! #         let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
//! #         Ok(n_and_i_core::WorkerId::from_u128(u128::from(random) << 64))
//! #     }
//! # }
//!
//! let terms = Terms::new(Duration::from_secs(5), 251)?;
//! let mut now = Instant::ORIGIN; // your monotonic clock
//! let id = n_and_i::random_worker_id()?; // or any other 128 random bits
//! let mut worker = Worker::new(id, Settings::new(terms), now);
//! let (mut table, mut notes) = (None, Notes::default()); // in your store
//! let hold = loop {
//!     // The store answers in place. A real caller sends each request.
//!     let at = ServerTime::from_micros(1_800_000_000_000_000 + now.as_nanos() / 1_000);
//!     while let Some(output) = worker.poll_output() {
//!         match output {
//!             Output::Ask(request) => {
//!                 let mut answer = Table::answer(&mut table, terms, &request, at, Some(1));
//!                 notes.annotate(table.as_ref(), id, &mut answer);
//!                 worker.handle_answer(now, request.number, answer);
//!             }
//!             Output::AskView { number, request } => {
//!                 let reply = notes.answer(table.as_ref(), &request, at);
//!                 worker.handle_view_reply(now, number, reply);
//!             }
//!             // Each job has its own hold, so nothing else needs to be stopped.
//!             Output::Revoke(holds) => {
//!                 for hold in holds {
//!                     worker.end_hold(now, hold);
//!                 }
//!             }
//!             Output::Report(diagnostic) => println!("{diagnostic:?}"),
//!             _ => {} // news that needs no action
//!         }
//!     }
//!     if let Some(hold) = worker.begin_hold(now, 7) {
//!         break hold;
//!     }
//!     now = worker.poll_timeout().ok_or("it has stopped")?; // here a real caller sleeps
//!     worker.handle_timeout(now);
//! };
//! assert!(worker.may_finish(now, &hold)); // ask this right before each side effect
//! worker.end_hold(now, hold);
//! # }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! `Revoke` announces only a planned move, and not the expiry of the lease. So long-lived work must
//! not wait for it: it needs a hold too, and stops when `is_live` is false.
//! `docs/guides/embedding.md` in the repository explains a whole program on Redis, and how to test
//! your own loop.
//!
//! # Time and failures
//!
//! Every input takes the current time as an [`Instant`], counted from an origin of your choice.
//! Read the clock *after* waiting, and use a clock that counts during system suspend, such as
//! `n_and_i::boot_time`.
//!
//! Report a failed request with `handle_failure`. The worker retries with backoff, and expires the
//! lease if no renewal succeeds in time. Close a connection that timed out, or you will mistake its
//! late reply for the next one.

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
#[cfg(feature = "partitions")]
mod worker;
mod worker_id;

pub use pairs::hand_off::{HandOff, HandOffReply, Left, News, Place};
pub use pairs::machine::Machine;
pub use pairs::machine::jobs::Job;
pub use pairs::output::{Diagnostic, Lease, Output, Reason};
pub use pairs::registration::{AttemptId, Failure, InvalidReply, Rejected, Reply, Stamp};
pub use pairs::share::{Pair, Share};
pub use time::{Instant, ServerTime};
pub use timing::{Timing, TimingError};
pub use worker_id::WorkerId;

#[cfg(test)]
extern crate std;
