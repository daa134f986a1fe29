//! Work with a backlog does not stop its neighbours.
//!
//! A consumer that catches up on a socket or a channel never has to wait. So in each poll, it
//! spends the whole cooperative budget of its Tokio task, which all futures of a consumer loop
//! share.

mod bursts;
mod busy_runtime;
mod cancellation;
mod final_saves;
mod host;
mod keyed;
mod loads;
mod nesting;
mod one_thread;
mod round_trips;
mod saturation;
mod shares;
