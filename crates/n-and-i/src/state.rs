//! State that lives in the memory of its partition's owner, and moves with the partition.
//!
//! [`shards`] keeps one value for each partition. [`keyed`] builds on it, and keeps one value for
//! each key.

mod keyed;
mod shards;
mod turn_queue;

pub use keyed::{
    KeyRefused, KeyedState, MemoryStorage, Save, SaveError, StateError, Storage, StorageFault,
    Watch, batcher,
};
pub use shards::{Shard, ShardError, Shards};
