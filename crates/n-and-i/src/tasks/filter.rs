//! Decides when the filter of the user's load function is tested, as a pure state machine.
//!
//! A load function may select rows by something other than their key's partition, such as another
//! column or another partition count. The owner of a key then does not get its task, and the worker
//! that does get the task ignores it. One load cannot show that, because it looks like an
//! unfiltered load of a smaller table. So the loader tests one returned key with further calls.

use std::collections::BTreeMap;

use super::roster::TaskList;

/// Makes each kind of test once, and repeats it only while its verdict is `Wrong`.
#[derive(Default)]
pub(super) struct FilterTests {
    verdicts: BTreeMap<SampleKind, Verdict>,
}

/// A key that a load has returned, and that a load of its partition alone must return too.
pub(super) struct Sample<K> {
    pub(super) partition: i32,
    pub(super) key: K,
    pub(super) kind: SampleKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SampleKind {
    /// A key of a partition that was not asked for. This is the better test, because a wrong filter
    /// can be right for some keys, but not for this one.
    Foreign,
    /// The greatest key of a load. A worker that owns all partitions never sees a foreign key. It
    /// takes the greatest, because a filter with the wrong partition count is right for small ids.
    Greatest,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Verdict {
    Right,
    Wrong,
    /// A call has failed, or the key's row is gone. With some correct sources, every test ends so.
    Unknown,
}

impl FilterTests {
    /// Returns the key with which to test the filter after a load, if a test is needed. `foreign`
    /// is one of the load's keys whose partition is not in `lists`, with that partition.
    pub(super) fn choose<K: Ord + Clone, V: PartialEq>(
        &self,
        lists: &BTreeMap<i32, TaskList<K, V>>,
        foreign: Option<(i32, K)>,
    ) -> Option<Sample<K>> {
        let kind = if foreign.is_some() { SampleKind::Foreign } else { SampleKind::Greatest };
        if self.verdicts.get(&kind).is_some_and(|&verdict| verdict != Verdict::Wrong) {
            return None;
        }
        if let Some((partition, key)) = foreign {
            return Some(Sample { partition, key, kind });
        }
        // The test would repeat a load of a single partition, and pass even with a wrong filter.
        if lists.len() == 1 {
            return None;
        }
        let keys =
            lists.iter().filter_map(|(&partition, list)| Some((list.greatest_key()?, partition)));
        let (key, partition) = keys.max()?;
        Some(Sample { partition, key: key.clone(), kind })
    }

    /// Records a test's verdict. `Unknown` does not replace `Wrong`.
    pub(super) fn handle_verdict(&mut self, kind: SampleKind, verdict: Verdict) {
        if verdict != Verdict::Unknown || !self.verdicts.contains_key(&kind) {
            self.verdicts.insert(kind, verdict);
        }
    }
}
