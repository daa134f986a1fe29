//! The `(i, n)` pair, and the share of the tasks that a lease covers.

use core::fmt;
use core::num::NonZeroU32;

/// Index `i` of `n`, with `i < n`: one of `n` equal parts of the tasks.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pair {
    i: u32,
    n: NonZeroU32,
}

impl Pair {
    /// The pair `(i, n)`, or none unless `i < n`.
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

/// The tasks that a lease covers: the **intersection** of the worker's pairs in the last two
/// intervals that have ended. In a stable group the two pairs are equal.
///
/// Workers learn of a new pair at different times, but one that has a lease is at most one interval
/// behind another. So the shares of any two workers rest on at least one common interval, and in
/// one interval no task belongs to two pairs. No task therefore belongs to both shares.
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

    /// Returns the pair if both pairs are equal. Returns `None` during a rebalance, when
    /// `task_id % n == i` for either pair alone would assign some tasks to two workers.
    pub fn pair(self) -> Option<Pair> {
        let [pair, previous] = self.pairs;
        if pair == previous { Some(pair) } else { None }
    }

    /// Returns whether the task with this number belongs to both pairs. Unlike
    /// [`pair`](Share::pair), this also works during a rebalance.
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
