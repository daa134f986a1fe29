//! Spawns tasks at a lower cost in build time.

use futures_lite::FutureExt;
use tokio::task::JoinHandle;

/// Like `tokio::spawn`. Tokio's task code is then compiled once for each type of output, instead of
/// once for each future.
pub(crate) fn spawn_boxed<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    tokio::spawn(future.boxed())
}
