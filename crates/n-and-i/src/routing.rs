//! Finds the owner of a key, so that a request can be served here or forwarded.
//!
//! Whether this worker owns the key comes from its own lease, and is certain. Which other worker
//! owns it comes from a cached view. That is only a hint, so the receiver of a forwarded request
//! checks its own lease again.

mod gateway;
mod owner;
mod reachability;
mod requests;

pub use gateway::{Gateway, gateway};
pub use owner::Owner;
pub use requests::Requests;
