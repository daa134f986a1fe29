//! How many seeds the tests try, and for how long.

use std::ops::RangeInclusive;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// Whether `SCALE` or `SEED` is set.
pub(crate) fn is_long_run() -> bool {
    number("SCALE").is_some() || number("SEED").is_some()
}

/// Returns `full` if `SEARCHES=1`, `SCALE` or `SEED` is set, and otherwise `short`.
pub(crate) fn short_or_full<T>(short: T, full: T) -> T {
    let is_search = std::env::var("SEARCHES").is_ok_and(|value| value == "1");
    if is_search || is_long_run() { full } else { short }
}

/// Returns a fortieth of `count` seeds, and at least one. `SEARCHES=1` selects all of them,
/// `SCALE=n` n times as many as that, and `SEED=n` only one.
pub(crate) fn seeds(count: u64) -> RangeInclusive<u64> {
    match number("SEED") {
        Some(seed) => seed..=seed,
        None => 1..=short_or_full(count.div_ceil(40), count * number("SCALE").unwrap_or(1)),
    }
}
