//! HTTP for the tests of several releases.

pub(crate) mod client;
pub(crate) mod message;
pub(crate) mod released_owner;
