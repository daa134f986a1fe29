//! Finds the owners of partitions through the registry's view of the group. Its answers are hints, never ownership.

mod directory;
mod error;
mod gateway;
mod owners;
mod request;
mod schedule;
mod side_loop;

pub(crate) use directory::{Directory, OpenDirectory};
pub use error::LookupError;
pub use gateway::{Gateway, gateway};
pub use owners::Peer;
pub(crate) use request::send_in_time;
pub(crate) use side_loop::side_loop;
