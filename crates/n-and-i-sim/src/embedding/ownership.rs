//! Which pair owns each task of a test.

use std::fmt;
use std::sync::Arc;

use n_and_i::{Key, Pair, Share};

/// Says which tasks a pair owns. A task is named by the number that the loop reports to its host.
#[derive(Clone)]
pub(super) struct Ownership(Arc<dyn Fn(Pair, u64) -> bool + Send + Sync>);

impl Ownership {
    /// Takes each task's number as its id.
    pub(super) fn by_id() -> Self {
        Self(Arc::new(Pair::owns))
    }

    /// Takes each task's number as a position in `keys`.
    ///
    /// Calls the key for each `n`, because a user's `Key` need not be the remainder of any one
    /// number.
    pub(super) fn by_key<K, Kind>(keys: Vec<K>) -> Self
    where
        K: Key<Kind> + Send + Sync + 'static,
    {
        Self(Arc::new(move |pair, task| {
            let key = usize::try_from(task).ok().and_then(|position| keys.get(position));
            let (Some(key), Ok(workers)) = (key, i32::try_from(pair.n())) else { return false };
            u32::try_from(key.partition_among(workers)) == Ok(pair.i())
        }))
    }

    pub(super) fn pair_owns(&self, pair: Pair, task: u64) -> bool {
        self.0(pair, task)
    }

    pub(super) fn share_owns(&self, share: Share, task: u64) -> bool {
        share.pairs().into_iter().all(|pair| self.pair_owns(pair, task))
    }
}

impl fmt::Debug for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ownership").finish_non_exhaustive()
    }
}
