//! What the examples share with their tests: the custom store of `file-registry`, and the gRPC
//! interface of `wallet`.

pub mod sqlite_registry;
pub mod wallet_api;
