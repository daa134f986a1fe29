//! Decides how the filter of the user's load function is tested, as a pure state machine.
//!
//! A load function may select rows by something other than their key's partition, such as another
//! column or another partition count. The owner of a key then does not get its task, and the worker
//! that does get the task ignores it. So after a load, the loader takes one of the returned keys,
//! and loads that key's partition alone. If the key is then missing, the filter is wrong. A
//! function that filters exactly, coarsely or not at all passes this test.

use std::collections::BTreeMap;

use super::roster::TaskList;
use super::schedule::Batch;

/// Remembers which tests the filter has passed, and where a wrong filter is listed.
#[derive(Default)]
pub(super) struct FilterTests {
    /// Each kind of test is repeated only until it passes.
    passed: Vec<SampleKind>,
    /// The partition whose runner lists the wrong filter as a failure.
    listed_under: Option<i32>,
}

/// A key that a load has returned, and that a load of its partition alone must return too.
pub(super) struct Sample<K> {
    pub(super) partition: i32,
    pub(super) key: K,
    kind: SampleKind,
}

#[derive(Clone, Copy, PartialEq)]
enum SampleKind {
    /// A key of a partition that was not asked for. This is the better test, because a wrong filter
    /// can be right for some keys, but not for this one.
    Foreign,
    /// The greatest key of a load. A worker that owns all partitions never sees a foreign key. It
    /// takes the greatest, because a filter with the wrong partition count is right for small ids.
    Greatest,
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
        if self.passed.contains(&kind) {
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

    /// Records that the load of the sample's partition has returned its key.
    pub(super) fn handle_pass<K>(&mut self, sample: &Sample<K>) {
        self.passed.push(sample.kind);
    }

    /// Records that the test after a load of `loaded` has failed. Returns the partition under which
    /// to list the failure. That stays the same while the worker owns it, so that the failures are
    /// counted as consecutive.
    pub(super) fn handle_wrong(&mut self, loaded: &Batch, owned: &Batch) -> Option<i32> {
        let kept = self.listed_under.filter(|partition| owned.contains(partition));
        self.listed_under = kept.or(loaded.first().copied());
        self.listed_under
    }

    /// Records that a load of `loaded` has not shown the filter to be wrong. If that ends a listed
    /// failure, returns the partition under which it is listed.
    ///
    /// The load of a single other partition does not end the failure. Such a load often has no key
    /// to test, so frequent calls of `reload_key` would keep a wrong filter from being published.
    pub(super) fn handle_unconfirmed(&mut self, loaded: &Batch) -> Option<i32> {
        self.listed_under.take_if(|partition| loaded.len() > 1 || loaded.contains(partition))
    }
}
