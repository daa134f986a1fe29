//! Runs [`n_and_i`] workers on async-std. That runtime is discontinued, so new programs should use
//! n-and-i-smol.
//!
//! async-std is unmaintained ([RUSTSEC-2025-0052]), and `cargo audit` and `cargo deny` flag
//! everything that depends on it. This crate is for programs that cannot migrate yet.
//!
//! ```
//! use std::time::Duration;
//! use n_and_i_async_std::{Config, MemoryRegistry, discover};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # async_std::task::block_on(async {
//! let config = Config::new("feed-reader", Duration::from_millis(100))?.with_partitions(16)?;
//! let peers = discover(MemoryRegistry::new(), config);
//! let handle = peers.handle();
//! peers
//!     .run_each(async move |partition| {
//!         // Runs once for each partition that this worker is granted.
//!         let feeds: Vec<i32> = (0..100).filter(|&feed| partition.owns(feed)).collect();
//!         while partition.is_live() {
//!             println!("polling {feeds:?}");
//!             handle.stop(); // a service would do this on a shutdown signal
//!             partition.pause(Duration::from_secs(1)).await;
//!         }
//!         Ok(())
//!     })
//!     .await
//! # })
//! # }
//! ```
//!
//! To be worker `i` of `n` instead, use [`Pairs`]. A loop over [`Peers::next`] reads each
//! [`Change`], and works while its [`Lease`] is live.
//!
//! Workers run on async-std's global executor, which has one thread per CPU unless
//! `ASYNC_STD_THREAD_COUNT` is set. Move blocking work to `async_std::task::spawn_blocking` or a
//! dedicated thread.
//!
//! async-std's timers stop during a system suspend, so a change may be delivered late after a
//! resume. `is_live` is correct immediately.
//!
//! To test your own code, use short intervals with a [`MemoryRegistry`]. `Scenario::rehearse` of
//! n-and-i-sim runs it under faults, in virtual time.
//!
//! For Redis, use n-and-i-redis with the `smol` feature and no default features: async-std and smol
//! share a reactor. The note on Tokio in n-and-i-smol applies here too.
//!
//! [RUSTSEC-2025-0052]: https://rustsec.org/advisories/RUSTSEC-2025-0052.html

pub mod leases;
pub mod operations;
pub mod routing;
pub mod state;
pub mod tasks;

use std::time::Duration;

use n_and_i::Runtime;

pub use n_and_i::{
    Config, ConfigError, Handle, MemoryRegistry, Partition, Partitions, Peers, Registry,
};

// Released programs import these from the root. The documentation shows them in their modules.
#[doc(hidden)]
pub use leases::{Change, DrainWindow, Lease, Pairs, Reason};
#[doc(hidden)]
pub use operations::{
    BoxError, DrainError, Failure, FailureReport, Load, Moved, RegistrationError, Status,
    WorkerState,
};
#[doc(hidden)]
pub use routing::{Gateway, Key, LookupError, Owner, Peer, Permit, gateway};
#[doc(hidden)]
pub use state::{
    KeyedState, MemoryStorage, Save, SaveError, Shard, ShardError, Shards, StateError, Storage,
    StorageFault, Watch,
};
#[doc(hidden)]
pub use tasks::{ReloadError, Reloader, Task, TaskSource};

/// Joins a group and spawns the worker's driver on async-std's executor, which needs no set-up.
///
/// The worker stops when the [`Peers`] are dropped or told to stop.
///
/// # Panics
/// If async-std cannot start its threads.
pub fn discover<R: Registry, S>(registry: R, config: Config<S>) -> Peers<S> {
    let (peers, driver) = n_and_i::discover(registry, AsyncStd::new(), config);
    // Dropping the handle leaves the task running.
    drop(async_std::task::spawn(driver));
    peers
}

/// async-std's timer and the clock that counts through suspend, [`boot_time`](n_and_i::boot_time).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct AsyncStd;

impl AsyncStd {
    /// The same as `default`.
    pub fn new() -> Self {
        Self
    }
}

impl Runtime for AsyncStd {
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        async_std::task::sleep(duration)
    }
}
