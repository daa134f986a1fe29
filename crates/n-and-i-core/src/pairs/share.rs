//! The `(i, n)` pair, and the share of the tasks that a lease covers.

use core::fmt;
use core::num::NonZeroU32;

/// A worker's index `i` and the number of workers `n`, with `i < n`. A pair stands for one of `n`
/// equal parts of the tasks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pair {
    i: u32,
    n: NonZeroU32,
}

impl Pair {
    /// Creates the pair `(i, n)`. Returns `None` unless `i < n`.
    pub const fn new(i: u32, n: u32) -> Option<Self> {
        match NonZeroU32::new(n) {
            Some(count) if i < n => Some(Self { i, n: count }),
            _ => None,
        }
    }

    /// The index of this worker, from 0 to `n - 1`.
    pub const fn i(self) -> u32 {
        self.i
    }

    /// How many workers share the tasks, at least 1.
    pub const fn n(self) -> u32 {
        self.n.get()
    }

    /// Whether the task with this number belongs to the pair: `task_id % n == i`.
    ///
    /// If your ids are signed, pass `id.unsigned_abs()`, which chooses the same owner as the async
    /// workers of `n-and-i` do.
    #[must_use]
    pub const fn owns(self, task_id: u64) -> bool {
        task_id % self.n.get() as u64 == self.i as u64
    }
}

impl fmt::Display for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.i, self.n)
    }
}

impl fmt::Debug for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pair({self})")
    }
}

/// The set of tasks that a lease covers.
///
/// A worker gets one [`Pair`] for each interval that has ended. Its share is the **intersection**
/// of its last two pairs: the tasks that belong to both. In a stable group, the two pairs are
/// equal.
///
/// Using the intersection keeps tasks exclusive while the group changes. Workers learn their new
/// pairs at different times, but any two workers with a lease are at most one interval apart. Each
/// share is based on two consecutive intervals, so the two workers' shares have at least one
/// interval in common. The pairs of that interval never overlap, and therefore neither do the two
/// shares.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Share {
    pairs: [Pair; 2],
}

impl Share {
    /// Creates the share of the tasks that belong both to the latest `pair` and to the `previous`
    /// one.
    pub const fn new(pair: Pair, previous: Pair) -> Self {
        Self { pairs: [pair, previous] }
    }

    /// Returns the worker's pair `(i, n)`, if the share's two pairs are equal.
    ///
    /// Returns `None` during a rebalance, when the two pairs differ. Selecting tasks with
    /// `task_id % n == i` for only one of them would then give some tasks to two workers.
    pub fn pair(self) -> Option<Pair> {
        let [pair, previous] = self.pairs;
        if pair == previous { Some(pair) } else { None }
    }

    /// Returns whether the task with this number belongs to both pairs. Unlike
    /// [`pair`](Share::pair), this also works during a rebalance.
    ///
    /// If your ids are signed, pass `id.unsigned_abs()`, which chooses the same owner as the async
    /// workers of `n-and-i` do.
    #[must_use]
    pub const fn owns(self, task_id: u64) -> bool {
        let [pair, previous] = self.pairs;
        pair.owns(task_id) && previous.owns(task_id)
    }

    /// Returns both pairs. In a lease, the first is the one that was newer when the lease was
    /// granted.
    pub const fn pairs(self) -> [Pair; 2] {
        self.pairs
    }

    /// Returns whether both shares consist of the same pairs, in any order. They then cover the
    /// same tasks, so going from one to the other is a renewal and not a new grant.
    pub(crate) fn is_same(self, other: Self) -> bool {
        let [pair, previous] = self.pairs;
        other.pairs == [pair, previous] || other.pairs == [previous, pair]
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [pair, previous] = self.pairs;
        match self.pair() {
            Some(pair) => write!(f, "{pair}"),
            None => write!(f, "{pair} and {previous}"),
        }
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Share({self})")
    }
}
