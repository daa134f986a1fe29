//! Finds the owner of a key, so that a request can be served here or forwarded.
//!
//! A worker knows for certain whether it owns a key itself, because it checks its own lease. To
//! learn which other worker owns a key, it consults a cached view of the group. That answer may be
//! outdated, so the worker that receives a forwarded request checks its own lease again.

mod gateway;
mod owner;
mod reachability;
mod requests;

pub use gateway::{Gateway, gateway};
pub use owner::Owner;
pub use requests::Requests;
