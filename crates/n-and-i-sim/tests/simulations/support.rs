//! What tests over many seeds have in common.

use std::ops::RangeInclusive;

/// `tests/run` sets `QUICK=1`, and builds the simulator without optimization.
const QUICK_DIVISOR: u64 = 20;

/// Returns `count` seeds. `SEED=n` selects one instead, `SCALE=n` multiplies the count, and
/// `QUICK=1` divides it.
pub(crate) fn seeds(count: u64) -> RangeInclusive<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().expect("a number"));
    let count = if number("QUICK") == Some(1) { count.div_ceil(QUICK_DIVISOR) } else { count };
    match number("SEED") {
        Some(seed) => seed..=seed,
        None => 1..=count * number("SCALE").unwrap_or(1),
    }
}
