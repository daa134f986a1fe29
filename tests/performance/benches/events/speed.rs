//! Converts between the times that the figures are for, and those of the faster run.

use std::env;
use std::sync::LazyLock;
use std::time::Duration;

/// The flag that turns the speed-up off.
pub(crate) const REAL_TIME: &str = "--real-time";

static SPEED_UP: LazyLock<u32> = LazyLock::new(|| if is_real_time() { 1 } else { 5 });

pub(crate) fn is_real_time() -> bool {
    env::args().any(|word| word == REAL_TIME)
}

/// Returns how long `duration` lasts in this run.
pub(crate) fn sped_up(duration: Duration) -> Duration {
    duration / *SPEED_UP
}

/// Returns the seconds for which these measured nanoseconds stand.
pub(crate) fn scaled(nanos: u64) -> f64 {
    (Duration::from_nanos(nanos) * *SPEED_UP).as_secs_f64()
}
