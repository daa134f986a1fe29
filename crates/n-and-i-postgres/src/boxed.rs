//! Boxed futures, which shorten the builds of the crates that use this one.

use std::pin::Pin;

/// A boxed future. A function that returns one is compiled once, in this crate. An `async fn` would
/// be compiled again in each crate that awaits it, along with all the sqlx code that it awaits.
///
/// Unlike the future of an `async fn`, this type is always `Unpin` and never `Sync`. To keep that
/// out of the API, a public function awaits a `BoxFuture` instead of returning it. A public
/// function whose future is `Sync` cannot use it at all, because its future would no longer be
/// `Sync`.
pub(crate) type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
