//! A compact set of partitions.

use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

/// A set of partitions, stored as ranges. Formats and parses as `0-4,7`.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct PartitionSet {
    /// Inclusive ranges in ascending order, which neither overlap nor touch.
    ranges: Vec<(u16, u16)>,
}

impl PartitionSet {
    /// Creates an empty set.
    pub const fn new() -> Self {
        Self { ranges: Vec::new() }
    }

    /// Returns the partitions `0..count`, for a `count` of at most 65,536.
    pub fn all(count: u32) -> Self {
        let last = u16::try_from(count.saturating_sub(1)).unwrap_or(u16::MAX);
        Self { ranges: if count == 0 { Vec::new() } else { [(0, last)].into() } }
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the number of partitions.
    pub fn len(&self) -> u32 {
        self.ranges.iter().map(|&(first, last)| u32::from(last) - u32::from(first) + 1).sum()
    }

    /// Returns the highest partition.
    pub fn last(&self) -> Option<u16> {
        self.ranges.last().map(|&(_, last)| last)
    }

    /// Returns whether the set contains `partition`.
    pub fn contains(&self, partition: u16) -> bool {
        let at = self.ranges.partition_point(|&(_, last)| last < partition);
        self.ranges.get(at).is_some_and(|&(first, _)| first <= partition)
    }

    /// Iterates over the partitions in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u16> + '_ {
        self.ranges.iter().flat_map(|&(first, last)| first..=last)
    }

    /// Returns the partitions that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        let mut ranges: Vec<(u16, u16)> =
            Vec::with_capacity(self.ranges.len() + other.ranges.len());
        // Merge the two sorted lists, always taking the range that starts first.
        let mut ours = self.ranges.iter().peekable();
        let mut theirs = other.ranges.iter().peekable();
        loop {
            let next = match (ours.peek(), theirs.peek()) {
                (Some(our_range), Some(their_range)) if our_range <= their_range => ours.next(),
                (_, Some(_)) => theirs.next(),
                (_, None) => ours.next(),
            };
            let Some(&(first, last)) = next else { return Self { ranges } };
            match ranges.last_mut() {
                // Merge ranges that touch or overlap.
                Some((_, end)) if u32::from(first) <= u32::from(*end) + 1 => *end = last.max(*end),
                _ => ranges.push((first, last)),
            }
        }
    }

    /// Returns the intersection if `keep_common` is set, and otherwise the difference.
    fn filtered(&self, other: &Self, keep_common: bool) -> Self {
        let mut ranges = Vec::new();
        // Both lists are sorted, so one pass over each is enough.
        let mut others = other.ranges.iter().copied().peekable();
        for &(first, last) in &self.ranges {
            // The first partition of this range that is still unprocessed.
            let mut next = u32::from(first);
            while let Some(&(from, to)) = others.peek() {
                if u32::from(to) < next {
                    others.next();
                    continue;
                } else if from > last {
                    break;
                }
                if keep_common {
                    ranges.push((from.max(first), to.min(last)));
                } else if let Ok(next) = u16::try_from(next)
                    && next < from
                {
                    ranges.push((next, from - 1));
                }
                next = u32::from(to) + 1;
                // This range of `other` may also overlap our next range, so it must stay in the
                // iterator.
                if to > last {
                    break;
                }
            }
            if let Ok(next) = u16::try_from(next)
                && next <= last
                && !keep_common
            {
                ranges.push((next, last));
            }
        }
        Self { ranges }
    }

    /// Returns the partitions that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.filtered(other, true)
    }

    /// Returns the partitions that are not in `other`.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        self.filtered(other, false)
    }

    /// Returns up to `count` of the lowest partitions.
    #[must_use]
    pub fn lowest(&self, count: u32) -> Self {
        let mut ranges = Vec::new();
        let mut left = count;
        for &(first, last) in &self.ranges {
            if left == 0 {
                break;
            }
            let last_wanted = u32::from(first).saturating_add(left - 1);
            let last = last.min(u16::try_from(last_wanted).unwrap_or(u16::MAX));
            ranges.push((first, last));
            left -= u32::from(last) - u32::from(first) + 1;
        }
        Self { ranges }
    }

    /// Returns up to `count` of the highest partitions.
    #[must_use]
    pub fn highest(&self, count: u32) -> Self {
        self.difference(&self.lowest(self.len().saturating_sub(count)))
    }
}

impl FromIterator<u16> for PartitionSet {
    fn from_iter<T: IntoIterator<Item = u16>>(partitions: T) -> Self {
        let mut all: Vec<_> = partitions.into_iter().collect();
        all.sort_unstable();
        let mut ranges: Vec<(u16, u16)> = Vec::new();
        for next in all {
            match ranges.last_mut() {
                Some((_, last)) if u32::from(next) <= u32::from(*last) + 1 => *last = next,
                _ => ranges.push((next, next)),
            }
        }
        Self { ranges }
    }
}

impl fmt::Display for PartitionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (first, last)) in self.ranges.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{first}")?;
            if first != last {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

/// A string could not be parsed as a [`PartitionSet`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InvalidPartitions;

impl fmt::Display for InvalidPartitions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("must be partitions from 0 to 65535 in ascending order, such as 0-4,7")
    }
}

impl core::error::Error for InvalidPartitions {}

impl FromStr for PartitionSet {
    type Err = InvalidPartitions;

    fn from_str(text: &str) -> Result<Self, InvalidPartitions> {
        let number = |text: &str| text.parse::<u16>().map_err(|_| InvalidPartitions);
        let mut ranges: Vec<(u16, u16)> = Vec::new();
        if text.is_empty() {
            return Ok(Self { ranges });
        }
        for range in text.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let first = number(first)?;
            let last = number(last)?;
            // Accept only the form that `Display` writes. Ranges that touch or overlap would make
            // equal sets compare as different.
            let follows =
                ranges.last().is_none_or(|&(_, end)| u32::from(first) > u32::from(end) + 1);
            if first > last || !follows {
                return Err(InvalidPartitions);
            }
            ranges.push((first, last));
        }
        Ok(Self { ranges })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::string::ToString;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn plain(set: &PartitionSet) -> BTreeSet<u16> {
        set.iter().collect()
    }

    /// Generates partitions near both ends of `u16`, so that ranges often touch and overlap.
    fn partitions() -> impl Strategy<Value = BTreeSet<u16>> {
        prop::collection::btree_set(prop_oneof![0..12_u16, 65_530..=u16::MAX], 0..12)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn a_set_matches_a_btree_set(a in partitions(), b in partitions(), count in 0..15_u32) {
            let [one, two] = [&a, &b].map(|plain| plain.iter().copied().collect::<PartitionSet>());
            prop_assert_eq!(plain(&one), a.clone());
            prop_assert_eq!(one.len() as usize, a.len());
            prop_assert_eq!(plain(&one.union(&two)), &a | &b);
            prop_assert_eq!(plain(&one.intersection(&two)), &a & &b);
            prop_assert_eq!(plain(&one.difference(&two)), &a - &b);
            let lowest: BTreeSet<_> = a.iter().copied().take(count as usize).collect();
            prop_assert_eq!(plain(&one.lowest(count)), lowest);
            let highest: BTreeSet<_> = a.iter().rev().copied().take(count as usize).collect();
            prop_assert_eq!(plain(&one.highest(count)), highest);
            for partition in (0..13).chain(65_529..=u16::MAX) {
                prop_assert_eq!(one.contains(partition), a.contains(&partition));
            }
            // Every result is canonical, so it survives a round trip through text.
            for set in [one.union(&two), one.intersection(&two), one.difference(&two), one] {
                prop_assert_eq!(set.to_string().parse(), Ok(set));
            }
        }
    }

    #[test]
    fn only_canonical_text_parses() {
        assert_eq!(PartitionSet::all(65_536).to_string(), "0-65535");
        assert_eq!("0-4,7".parse::<PartitionSet>().map(|set| set.len()), Ok(6));
        for text in [",", "1,", "3,2", "1,1", "1,2", "4-2", "-1", "65536", "1-2-3", "a", " 1"] {
            assert_eq!(text.parse::<PartitionSet>(), Err(InvalidPartitions), "{text:?}");
        }
    }
}
