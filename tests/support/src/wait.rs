//! Waiting for conditions, with a limit so generous that only a real failure reaches it.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(180);

/// Returns how long to sleep after the check that began at `checked_at`.
///
/// Frequent checks can take much of a busy machine's time. So the pause grows as the wait goes on,
/// and is longer after an expensive check, such as one that starts a program.
fn pause(start: Instant, checked_at: Instant) -> Duration {
    let for_wait =
        (start.elapsed() / 16).clamp(Duration::from_millis(5), Duration::from_millis(50));
    let for_check = (checked_at.elapsed() * 4).min(Duration::from_millis(250));
    for_wait.max(for_check)
}

/// Polls `condition` until it returns a value, and returns that value. Panics with `what` after
/// three minutes.
pub fn eventually<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        let checked_at = Instant::now();
        if let Some(value) = condition() {
            return value;
        }
        assert!(start.elapsed() < LIMIT, "waited {LIMIT:?} in vain: {what}");
        std::thread::sleep(pause(start, checked_at));
    }
}

/// [`eventually`] for async code on Tokio.
#[cfg(feature = "tokio")]
pub async fn eventually_async<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        let checked_at = Instant::now();
        if let Some(value) = condition() {
            return value;
        }
        assert!(start.elapsed() < LIMIT, "waited {LIMIT:?} in vain: {what}");
        tokio::time::sleep(pause(start, checked_at)).await;
    }
}

/// A group name that no other test in this process uses.
pub fn unique_name(purpose: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("{purpose}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}
