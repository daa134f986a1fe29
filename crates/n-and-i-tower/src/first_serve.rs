//! Notices a `KeyedState` whose `serve` is never called, so that the layer's error can say so.
//!
//! A request for an owned partition normally waits inside the lookup until the partition is served.
//! If that never happens, the request times out with no known cause. A replica that has forwarded
//! it must even report that it may have run. So until the state has served its first request, the
//! wait has an end. After that end each attempt misses at once, and is retried like any other.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::error::Miss;
use crate::source::{AnyKey, Locate, Location};

/// How long requests wait for the first `serve`. A task has nothing to load before that call, so it
/// normally comes within milliseconds.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Whether a layer's source has ever served a request, and how long requests have waited for that.
#[derive(Default)]
pub(crate) struct FirstServe {
    has_happened: AtomicBool,
    /// One time for all requests. If each attempt had its own, a forwarded request would nearly
    /// always be in flight at its deadline.
    awaited_since: OnceLock<Instant>,
}

impl FirstServe {
    /// Looks `key` up in `source`, but misses instead of waiting for an overdue first `serve`.
    pub(crate) async fn locate(
        &self,
        source: &dyn Locate,
        key: &AnyKey,
        may_forward: bool,
    ) -> Location {
        let lookup = source.locate(key, may_forward);
        if self.has_happened.load(Ordering::Relaxed) {
            return lookup.await;
        }
        let location = if source.lacks_serve(key) {
            let give_up_at = *self.awaited_since.get_or_init(Instant::now) + MAX_WAIT;
            timeout_at(give_up_at, lookup).await.unwrap_or(Location::Unknown(Miss::NotServed))
        } else {
            lookup.await
        };
        if matches!(location, Location::Local(_)) {
            self.has_happened.store(true, Ordering::Relaxed);
        }
        location
    }
}
