//! Boxed futures, which shorten the builds of the crates that use this one.

use std::pin::Pin;

/// A boxed future. A function that returns one is compiled once, in this crate. An `async fn` would
/// be compiled again in each crate that awaits it, along with all the sqlx code that it awaits.
///
/// Unlike the future of an `async fn`, this type is always `Unpin` and never `Sync`. Callers could
/// come to rely on `Unpin`, so a public function awaits a `BoxFuture` instead of returning it. If a
/// public function's future is `Sync`, it must not even await a `BoxFuture`, because that future
/// would then stop being `Sync`.
pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
