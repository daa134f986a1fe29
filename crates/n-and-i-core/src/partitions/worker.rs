//! A complete worker as one state machine. It keeps its lease, tracks the running jobs, balances
//! load, obeys an operator's commands and looks up owners.
//!
//! Each job runs under a [`Hold`], which marks its partition as in use. The worker hands a
//! partition to the next owner only when its last hold has ended, or the time for its jobs to
//! finish (the drain timeout) has run out.
//!
//! ```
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
//! # let time = std::cell::Cell::new(Instant::ORIGIN);
//! # let clock = || time.replace(time.get().saturating_add(Duration::from_micros(1)));
//! # let sleep_until = |deadline: Instant| time.set(deadline.max(time.get()));
//! # let server_time =
//! #     || ServerTime::from_micros(1_800_000_000_000_000 + clock().as_nanos() / 1_000);
//! let id = n_and_i::random_worker_id()?;
//! let mut worker = Worker::new(id, Settings::new(terms).with_load_balancing(), clock());
//! let (mut table, mut notes) = (None, Notes::default()); // in your store
//!
//! let hold = loop {
//!     while let Some(output) = worker.poll_output() {
//!         match output {
//!             Output::Ask(request) => {
//!                 let at = server_time();
//!                 let mut answer = Table::answer(&mut table, terms, &request, at, Some(1));
//!                 notes.annotate(table.as_ref(), id, &mut answer);
//!                 worker.handle_answer(clock(), request.number, answer);
//!             }
//!             Output::AskView { number, request } => {
//!                 let reply = notes.answer(table.as_ref(), &request, server_time());
//!                 worker.handle_view_reply(clock(), number, reply);
//!             }
//!             // End the holds that this output contains. That is safe to do at once, because
//!             // every job in this example takes its own hold with `begin_hold`.
//!             Output::Revoke(holds) => {
//!                 for hold in holds {
//!                     worker.end_hold(clock(), hold);
//!                 }
//!             }
//!             Output::Report(diagnostic) => println!("{diagnostic:?}"),
//!             _ => {} // the other outputs need no action here
//!         }
//!     }
//!     if let Some(hold) = worker.begin_hold(clock(), 7) {
//!         break hold;
//!     }
//!     sleep_until(worker.poll_timeout().ok_or("it has stopped")?);
//!     worker.handle_timeout(clock());
//! };
//! assert!(worker.may_finish(clock(), &hold)); // ask this right before each side effect
//! worker.end_hold(clock(), hold);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Exclusive ownership depends on four requirements that the worker cannot check for you:
//!
//! - **Check each hold before you rely on it.** The worker does not emit [`Output::Revoke`] when
//!   its lease expires. So long-lived work must stop once [`Worker::is_live`] returns false, and
//!   all work must call [`Worker::may_finish`] before a side effect.
//! - **Use one monotonic clock.** Every `now` must come from the same clock with the same origin,
//!   and be read right before the call. The clock must keep counting while the system is suspended,
//!   as `n_and_i::boot_time` does. Never use the wall clock.
//! - **Give each `Worker` a new random id.** Two workers with the same id would own the same
//!   partitions. See [`WorkerId`](crate::WorkerId) for how to generate one.
//! - **Match each answer to its request.** Close a connection after a request on it has timed out,
//!   or the late reply could be mistaken for the reply to the next request. Never pass a reply that
//!   was meant for an earlier `Worker` to a new one.

pub use crate::worker::{
    Assignment, Diagnostic, DrainError, DrainStep, DrainWindow, FailedWork, Hold, Impact,
    InvalidAddress, Lookup, MAX_WAIT, Miss, Output, Owner, Peer, Purpose, Settings, TaskCount,
    Ticket, Worker,
};
