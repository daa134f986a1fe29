//! The tasks that a lease covers, in one form for pairs and for partitions.

use std::fmt::Debug;

use n_and_i::{Lease, LeaseStore, PairStore, Pairs, Partitions, Registry};

/// The tasks whose id modulo `of` is among `parts`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tasks {
    /// The `i` of a pair, or the numbers of the partitions.
    pub parts: Vec<i64>,
    /// The `n` of a pair, or the partition count.
    pub of: i64,
}

/// A way of sharing: [`Pairs`] or [`Partitions`].
pub trait Sharing: Clone + Debug + Send + Sync + 'static {
    /// Returns the tasks of a lease. `partitions` is the group's partition count, if it has one.
    fn tasks(lease: &Lease<Self>, partitions: Option<i32>) -> Tasks;

    /// Returns the store as a registry for this mode. A test that is generic over the mode can
    /// start a worker on the result, or call `moved_from` on it.
    fn registry(store: impl PairStore + LeaseStore) -> impl Registry<Self> + LeaseStore;
}

impl Sharing for Pairs {
    fn tasks(lease: &Lease, _: Option<i32>) -> Tasks {
        Tasks { parts: vec![lease.i()], of: lease.n() }
    }

    fn registry(store: impl PairStore + LeaseStore) -> impl Registry<Self> + LeaseStore {
        store
    }
}

impl Sharing for Partitions {
    fn tasks(lease: &Lease<Self>, partitions: Option<i32>) -> Tasks {
        let parts = lease.partitions().iter().copied().map(i64::from).collect();
        Tasks { parts, of: partitions.expect("a partitioned group").into() }
    }

    fn registry(store: impl PairStore + LeaseStore) -> impl Registry<Self> + LeaseStore {
        store
    }
}

impl Tasks {
    /// Returns whether some task belongs to both. By the Chinese remainder theorem, two parts share
    /// a task exactly if they are equal modulo the greatest common divisor of the two `of`.
    pub fn overlap(&self, other: &Self) -> bool {
        let common = divisor(self.of, other.of);
        let is_among = |part: &i64| other.parts.iter().any(|other| (part - other) % common == 0);
        self.parts.iter().any(is_among)
    }

    /// Returns whether these sets together cover every task exactly once.
    pub fn are_all(tasks: &[Self]) -> bool {
        let Some(of) = tasks.first().map(|tasks| tasks.of) else { return true };
        let mut parts: Vec<i64> = tasks.iter().flat_map(|tasks| &tasks.parts).copied().collect();
        parts.sort_unstable();
        parts.into_iter().eq(0..of) && tasks.iter().all(|tasks| tasks.of == of)
    }
}

/// Returns the greatest common divisor.
fn divisor(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { divisor(b, a % b) }
}
