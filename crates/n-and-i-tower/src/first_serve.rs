//! Detects that the user never calls `KeyedState::serve`, so that the layer's error can say so.
//!
//! If this worker owns a request's partition, the lookup normally waits until `serve` is called for
//! that partition. If that call never comes, the request times out without a known cause. Worse, if
//! another replica forwarded the request, that replica sees only a timeout, and has to report that
//! the request may have run.
//!
//! So until the layer has served its first request locally, lookups wait for `serve` for only half
//! of the layer's timeout. Once that time has passed, each attempt fails immediately with
//! [`Miss::NotServed`], and is retried.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::time::{Instant, timeout};

use crate::error::Miss;
use crate::settings::Settings;
use crate::source::{AnyKey, Location};

/// Tracks whether a layer has ever served a request locally, and how long requests have been
/// waiting for that.
#[derive(Default)]
pub(crate) struct FirstServe {
    has_happened: AtomicBool,
    /// When the first request began to wait for `serve`. All requests measure their wait from this
    /// time, so that later attempts are refused immediately. If each attempt started its own wait,
    /// a forwarded request would nearly always be waiting here when its deadline passed, and the
    /// sender would have to report that it may have run.
    awaited_since: OnceLock<Instant>,
}

/// Finds out where `key` is served. If the first call of `serve` is overdue, returns
/// [`Miss::NotServed`] instead of waiting for it. Looks for a remote owner only if `may_forward` is
/// set.
pub(crate) async fn locate(settings: &Settings, key: &AnyKey, may_forward: bool) -> Location {
    let FirstServe { has_happened, awaited_since } = &*settings.first_serve;
    let lookup = settings.source.locate(key, may_forward);
    if has_happened.load(Ordering::Relaxed) {
        return lookup.await;
    }
    let location = if settings.source.lacks_serve(key) {
        let waited = awaited_since.get_or_init(Instant::now).elapsed();
        let remaining = (settings.timeout / 2).saturating_sub(waited);
        timeout(remaining, lookup).await.unwrap_or(Location::Unknown(Miss::NotServed))
    } else {
        lookup.await
    };
    if matches!(location, Location::Local(_)) {
        has_happened.store(true, Ordering::Relaxed);
    }
    location
}
