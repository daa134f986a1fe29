//! Decides when the filter of the user's load function is tested, and what a test shows, as a pure
//! state machine.
//!
//! A load function may select rows by something other than their key's partition, such as another
//! column or another partition count. The owner of a key then does not get its task, and the worker
//! that does get the task ignores it. One load cannot show that, because it looks like an
//! unfiltered load of a smaller table. So the loader tests one returned key with further calls.

use std::collections::{BTreeMap, BTreeSet};

use super::roster::TaskList;
use super::schedule::Batch;

/// Makes each kind of test once, and repeats it only while its verdict is `Wrong`.
#[derive(Default)]
pub(super) struct FilterTests {
    verdicts: BTreeMap<SampleKind, Verdict>,
}

/// A key that a load has returned, and that a load of its partition alone must return too.
#[derive(Clone)]
pub(super) struct Sample<K> {
    pub(super) partition: i32,
    pub(super) key: K,
    kind: SampleKind,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SampleKind {
    /// A key of a partition that was not asked for. This is the better test, because a wrong filter
    /// can be right for some keys, but not for this one.
    Foreign,
    /// The greatest key of a load. A worker that owns all partitions never sees a foreign key. It
    /// takes the greatest, because a filter with the wrong partition count is right for small ids.
    Greatest,
}

/// What a test has shown about the filter.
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

    /// Records the verdict of the test with this sample. `Unknown` does not replace `Wrong`, or one
    /// failed call would hide a wrong filter for the life of the process.
    pub(super) fn handle_verdict<K>(&mut self, sample: &Sample<K>, verdict: Verdict) {
        if verdict != Verdict::Unknown || !self.verdicts.contains_key(&sample.kind) {
            self.verdicts.insert(sample.kind, verdict);
        }
    }
}

impl<K: Ord> Sample<K> {
    /// Returns whether a call has returned the key.
    pub(super) fn is_among<V>(&self, tasks: &[(K, V)]) -> bool {
        tasks.iter().any(|(key, _)| *key == self.key)
    }

    /// Returns the partitions for the second call, which follows if the key's own partition lacks
    /// the key. They are never empty, because a sample's load includes another partition.
    ///
    /// A missing key proves nothing, because its row may be gone, or a replica may lag. But an exact
    /// filter never returns the key for other partitions, whatever happens to the rows. So the second
    /// call must leave the key's partition out.
    pub(super) fn other_partitions(&self, loaded: &Batch) -> Vec<i32> {
        loaded.iter().copied().filter(|&partition| partition != self.partition).collect()
    }

    /// Judges a filter that has omitted the key from `own`, the tasks of the key's partition.
    /// `others` is the result of the second call.
    pub(super) fn judge_omission<V>(&self, own: &[(K, V)], others: &[(K, V)]) -> Verdict {
        let [own, others] =
            [own, others].map(|tasks| tasks.iter().map(|(key, _)| key).collect::<BTreeSet<_>>());
        let common = own.intersection(&others).count();
        // If the second call returns most of the first call's tasks, the source filters coarsely or
        // not at all, and has answered the first call from an older copy. It takes most of them,
        // because a wrong source may add a constant task to each result.
        if 2 * common > own.len() {
            Verdict::Right
        } else if others.contains(&self.key) {
            Verdict::Wrong
        } else {
            Verdict::Unknown
        }
    }
}
