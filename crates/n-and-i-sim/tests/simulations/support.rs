//! How many seeds the tests try.

use std::ops::RangeInclusive;

use n_and_i_core_support::effort::{self, medium_or_full};

/// Returns the seeds from 1 to `count`. A short search gets the first fortieth, and at least one.
pub(crate) fn seeds(count: u64) -> RangeInclusive<u64> {
    effort::seeds(1..=count.div_ceil(40), 1..=count)
}

/// Like [`seeds`], but a medium search gets only the first third.
pub(crate) fn costly_seeds(count: u64) -> RangeInclusive<u64> {
    effort::seeds(1..=count.div_ceil(40), 1..=medium_or_full(count.div_ceil(3), count))
}
