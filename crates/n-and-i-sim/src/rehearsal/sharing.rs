//! The bound that lets a rehearsal start workers with pairs and with partitions.

use n_and_i::{LeaseStore, PairStore, Pairs, Partitions, Registry};

/// A way to share tasks: [`Pairs`] or [`Partitions`].
///
/// You only need this trait as a bound, in a function that is generic over the `S` of a
/// [`Config<S>`](n_and_i::Config) and calls [`Scenario::rehearse`](crate::Scenario::rehearse).
pub trait Sharing: Sized + 'static {
    /// Returns a store that serves both ways as a registry for this one.
    fn registry(store: impl PairStore + LeaseStore) -> impl Registry<Self>;
}

impl Sharing for Pairs {
    fn registry(store: impl PairStore + LeaseStore) -> impl Registry<Self> {
        store
    }
}

impl Sharing for Partitions {
    fn registry(store: impl PairStore + LeaseStore) -> impl Registry<Self> {
        store
    }
}
