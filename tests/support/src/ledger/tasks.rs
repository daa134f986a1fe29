//! Which tasks a lease covers, however its group shares.

use std::fmt::Debug;

use n_and_i::{Lease, Pairs, Partitions};

/// Some of `of` equal parts of a group's tasks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tasks {
    /// An index, or partitions.
    pub parts: Vec<i64>,
    /// How many workers or partitions there are.
    pub of: i64,
}

/// A way of sharing: [`Pairs`] or [`Partitions`].
pub trait Sharing: Clone + Debug + Send + Sync + 'static {
    /// What a lease covers in a group with so many partitions.
    fn tasks(lease: &Lease<Self>, partitions: Option<i32>) -> Tasks;
}

impl Sharing for Pairs {
    fn tasks(lease: &Lease, _: Option<i32>) -> Tasks {
        Tasks { parts: vec![lease.i()], of: lease.n() }
    }
}

impl Sharing for Partitions {
    fn tasks(lease: &Lease<Self>, partitions: Option<i32>) -> Tasks {
        let parts = lease.partitions().iter().copied().map(i64::from).collect();
        Tasks { parts, of: partitions.expect("a partitioned group").into() }
    }
}

impl Tasks {
    /// Whether a task can be among both.
    pub fn overlap(&self, other: &Self) -> bool {
        let common = divisor(self.of, other.of);
        let is_among = |part: &i64| other.parts.iter().any(|other| (part - other) % common == 0);
        self.parts.iter().any(is_among)
    }

    /// Whether these are all tasks, each once.
    pub fn are_all(tasks: &[Self]) -> bool {
        let Some(of) = tasks.first().map(|tasks| tasks.of) else { return true };
        let mut parts: Vec<i64> = tasks.iter().flat_map(|tasks| &tasks.parts).copied().collect();
        parts.sort_unstable();
        parts.into_iter().eq(0..of) && tasks.iter().all(|tasks| tasks.of == of)
    }
}

/// The greatest that both can be divided by.
fn divisor(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { divisor(b, a % b) }
}
