//! Decides how long a search is, from three environment variables.
//!
//! | variable | what a search runs |
//! |---|---|
//! | none | its short size |
//! | `SEARCHES=1` | its medium size, which for most searches is the full size |
//! | `SCALE=n` | its full size, with n times as many seeds |
//! | `SEED=n` | only that seed, at the full size |
//!
//! A later row overrides an earlier one.

use std::env;
use std::num::NonZeroU64;
use std::ops::RangeInclusive;

/// The size of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effort {
    /// No variable is set.
    Short,
    /// Only `SEARCHES=1` is set.
    Medium,
    /// `SCALE` or `SEED` is set.
    Full,
}

impl Effort {
    /// Returns the size that the environment variables ask for.
    pub fn chosen() -> Self {
        if scale().is_some() || chosen_seed().is_some() {
            Self::Full
        } else if env::var_os("SEARCHES").is_some_and(|value| value == "1") {
            Self::Medium
        } else {
            Self::Short
        }
    }
}

/// Returns the value of `SEED`.
pub fn chosen_seed() -> Option<u64> {
    number("SEED")
}

/// Returns `medium` unless `SCALE` or `SEED` is set.
///
/// The two values must not differ in what a given seed does, or `SEED` could not replay a failure.
pub fn medium_or_full<T>(medium: T, full: T) -> T {
    if Effort::chosen() == Effort::Full { full } else { medium }
}

/// Returns `short` unless `SEARCHES=1`, `SCALE` or `SEED` is set.
pub fn short_or_full<T>(short: T, full: T) -> T {
    if Effort::chosen() == Effort::Short { short } else { full }
}

/// Multiplies a number of seeds or cases by `SCALE`.
pub fn scaled(count: u64) -> u64 {
    count * scale().map_or(1, NonZeroU64::get)
}

/// Returns the seed in `SEED`, or else the seeds `short` or `full`. `SCALE` extends `full` at its end.
pub fn seeds(short: RangeInclusive<u64>, full: RangeInclusive<u64>) -> RangeInclusive<u64> {
    if let Some(seed) = chosen_seed() {
        return seed..=seed;
    }
    let (first, last) = full.into_inner();
    short_or_full(short, first..=first + scaled(last + 1 - first) - 1)
}

/// Returns the number in an environment variable, and panics if the variable holds anything else.
pub fn number(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}, must be a whole number")))
}

fn scale() -> Option<NonZeroU64> {
    number("SCALE").map(|scale| NonZeroU64::new(scale).expect("SCALE must be at least 1"))
}
