//! Boxed futures, which shorten the builds of the crates that use this one.

use std::pin::Pin;

/// A function that returns this is compiled once, in this crate. An `async fn`, and all of sqlx
/// that it awaits, would be compiled again in each crate that awaits it.
///
/// It is `Unpin` and not `Sync`. So a public function awaits it instead of returning it, and one
/// whose future is `Sync` cannot use it.
pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
