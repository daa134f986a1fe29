//! How many seeds the tests try.

use std::ops::RangeInclusive;

use n_and_i_lease_table_tests::effort;

/// Returns the seeds from 1 to `count`. A short search gets the first fortieth, and at least one.
pub(crate) fn seeds(count: u64) -> RangeInclusive<u64> {
    effort::seeds(1..=count.div_ceil(40), 1..=count)
}
