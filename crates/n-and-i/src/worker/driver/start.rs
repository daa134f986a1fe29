//! Chooses a worker's driver by the types of its registry and its configuration.
//!
//! Because the choice is made at compile time, a program links only the driver that it uses.

use std::future::Ready;
use std::sync::Arc;

use super::{Parts, pairs, partitions};
use crate::config::{Config, Pairs, Partitions};
use crate::registry::any::AnyRegistry;
use crate::registry::{Guarded, LeaseStore, Moved, PairStore};
use crate::runtime::{Runtime, Time};
use crate::worker::Peers;

/// The supertrait of [`Registry`](super::Registry). Other crates cannot name it, which seals that
/// trait.
///
/// No function takes `self`, because it could then be called as a method of any `impl Registry`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a store, so it cannot be a `Registry`",
    note = "instead of `Registry`, implement `PairStore` for pairs, or `LeaseStore` for partitions"
)]
pub trait Start<S>: Sized + Send + Sync + 'static {
    /// Creates a worker, and returns its stream of changes and its driver.
    fn start<T: Runtime>(
        this: Self,
        runtime: Arc<T>,
        config: Config<S>,
    ) -> (Peers<S>, impl Future<Output = ()> + Send + 'static);

    /// Like `start`, for a worker that moves to this store.
    ///
    /// `Moved` has one implementation for both modes, so that code that is generic over the mode
    /// can move a group. That implementation cannot know the driver, and so asks the new store.
    fn start_moved<O: LeaseStore, T: Runtime>(
        moved: Moved<Self, O, S>,
        runtime: Arc<T>,
        config: Config<S>,
    ) -> (Peers<S>, impl Future<Output = ()> + Send + 'static)
    where
        Self: LeaseStore;

    /// Returns the registry as a gateway reads it.
    fn reader<T: Runtime>(this: Self, runtime: &Arc<T>) -> Reader;
}

/// A gateway's registry. This wrapper keeps `AnyRegistry` out of the interface of [`Start`].
#[expect(missing_debug_implementations, reason = "other crates cannot name this type")]
pub struct Reader(pub(crate) Box<dyn AnyRegistry>);

impl<R: PairStore> Start<Pairs> for R {
    fn start<T: Runtime>(
        this: Self,
        runtime: Arc<T>,
        config: Config,
    ) -> (Peers, impl Future<Output = ()> + Send + 'static) {
        let (peers, parts) = Parts::new(this, runtime, &config);
        (peers, pairs::drive(parts, &config.profile))
    }

    fn start_moved<O: LeaseStore, T: Runtime>(
        moved: Moved<Self, O>,
        runtime: Arc<T>,
        config: Config,
    ) -> (Peers, impl Future<Output = ()> + Send + 'static)
    where
        Self: LeaseStore,
    {
        Start::<Pairs>::start(Guarded::new(moved, Time::of(&runtime)), runtime, config)
    }

    fn reader<T: Runtime>(_: Self, _: &Arc<T>) -> Reader {
        unreachable!("`gateway` accepts only a registry for partitions")
    }
}

impl<R: LeaseStore> Start<Partitions> for R {
    fn start<T: Runtime>(
        this: Self,
        runtime: Arc<T>,
        config: Config<Partitions>,
    ) -> (Peers<Partitions>, impl Future<Output = ()> + Send + 'static) {
        let (peers, parts) = Parts::new(this, runtime, &config);
        (peers, partitions::drive(parts, config))
    }

    fn start_moved<O: LeaseStore, T: Runtime>(
        moved: Moved<Self, O, Partitions>,
        runtime: Arc<T>,
        config: Config<Partitions>,
    ) -> (Peers<Partitions>, impl Future<Output = ()> + Send + 'static) {
        let guarded = Guarded::new(moved, Time::of(&runtime));
        let (peers, parts) = Parts::new(guarded, runtime, &config);
        (peers, partitions::drive(parts, config))
    }

    fn reader<T: Runtime>(this: Self, _: &Arc<T>) -> Reader {
        Reader(Box::new(this))
    }
}

impl<R: Start<S> + LeaseStore, O: LeaseStore, S: 'static> Start<S> for Moved<R, O, S> {
    fn start<T: Runtime>(
        this: Self,
        runtime: Arc<T>,
        config: Config<S>,
    ) -> (Peers<S>, impl Future<Output = ()> + Send + 'static) {
        R::start_moved(this, runtime, config)
    }

    fn start_moved<Older: LeaseStore, T: Runtime>(
        _: Moved<Self, Older, S>,
        _: Arc<T>,
        _: Config<S>,
    ) -> (Peers<S>, impl Future<Output = ()> + Send + 'static) {
        // The compiler needs a type for the future, although there is none.
        fn never<S>() -> (Peers<S>, Ready<()>) {
            unreachable!("a move is no `LeaseStore`, so it cannot be the target of another move")
        }
        never()
    }

    fn reader<T: Runtime>(this: Self, runtime: &Arc<T>) -> Reader {
        Reader(Box::new(Guarded::new(this, Time::of(runtime))))
    }
}
