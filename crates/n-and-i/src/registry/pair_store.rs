//! The interface for authors of a store for pairs.

use std::sync::Arc;

use n_and_i_core::{HandOff, HandOffReply, Left, WorkerId};

use super::{Registered, RegistrationError, Request};
use crate::config::Group;

/// A store that counts the workers of groups that share by [pairs](crate::Pairs).
///
/// Implement this to add a store, or to wrap another one. For partitions, implement
/// [`LeaseStore`](crate::LeaseStore). Every `PairStore` is a [`Registry`](crate::Registry), so you
/// can pass it to [`discover`](crate::discover). Test your implementation with the crate
/// `n-and-i-contract`.
///
/// A wrapper forwards every method. This one counts the registrations:
///
/// ```
/// use std::sync::atomic::{AtomicU64, Ordering};
///
/// use n_and_i::{
///     Group, HandOff, HandOffReply, Left, PairStore, Registered, RegistrationError, Request,
///     WorkerId,
/// };
///
/// struct Metered<R> {
///     inner: R,
///     registrations: AtomicU64,
/// }
///
/// impl<R: PairStore> PairStore for Metered<R> {
///     const KIND: &'static str = R::KIND;
///
///     async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
///         self.registrations.fetch_add(1, Ordering::Relaxed);
///         self.inner.register(request).await
///     }
///
///     fn recognizes_repeats(&self) -> bool {
///         self.inner.recognizes_repeats()
///     }
///
///     async fn hand_off(
///         &self,
///         group: &Group,
///         worker: WorkerId,
///         message: HandOff,
///     ) -> Result<HandOffReply, RegistrationError> {
///         self.inner.hand_off(group, worker, message).await
///     }
///
///     async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
///         self.inner.release(group, worker, left).await;
///     }
/// }
/// ```
///
/// A [move](crate::Registry::moved_from) needs a `LeaseStore` on both sides, also with pairs. So a
/// wrapper around Redis should forward that trait too. A store of your own that implements both
/// must [let the two modes exclude each other](crate::LeaseStore#a-store-that-serves-both-modes).
///
/// A move also passes scratch groups with random names through the `LeaseStore` of a wrapper. If
/// the wrapper labels its metrics with a group's name or tag, each of those groups adds new series.
///
/// # The contract
///
/// Each worker registers once per interval, and the registry counts these registrations with one
/// counter per group and interval. The counter's value when a worker registers becomes that
/// worker's `i`, and the counter's final value becomes `n`. Leases are exclusive only if the
/// registry performs the following steps atomically for each registration:
///
/// 1. Read the registry's clock as `at`, and compute the interval number `N = floor(at / T)`, where
///    `T` is the interval of the [group](Request::group).
/// 2. If `at` is later than [`Request::not_after`], refuse with [`RegistrationError::TooLate`]. If
///    the group is in use with different [terms](Group::terms) (interval or partition count),
///    refuse with [`RegistrationError::Mismatch`]. A group counts as in use for three of its own
///    intervals, measured from the first registration in its latest interval.
/// 3. Return the counter of `N` as `index` and increment it, so that indices are unique within an
///    interval.
/// 4. Return the final count of `N - 1` as `replicas`, together with the stamps of `N` and `N - 1`.
///
/// A *stamp* is a nonce that identifies one incarnation of a counter. It lets workers notice when
/// indices may have been handed out twice. There are two rules for stamps:
///
/// - Give the counter of `N` a new stamp, made from [`Request::stamp`], if the counter is new, was
///   lost or was rolled back, or if the clock has stepped back into `N`.
/// - Leave the stamp of `N - 1` out of the reply if the counter of `N - 1` may have lost writes.
///   Also leave it out if the last registration before the ones in `N` was in an interval other
///   than `N - 1`.
///
/// Times are in microseconds since the Unix epoch. Do not cache replies. Disable automatic retries
/// in your client or transport, unless the registry [puts its time into the stamp](Request::stamp).
/// The worker itself retries when the [error](RegistrationError) allows it.
///
/// The driver cancels a registration by dropping its future after at most one interval. If the
/// request reaches the registry later than that, the `not_after` check rejects it. The exception is
/// a request that the worker sent before it had learned the registry's time, because such a request
/// has no `not_after`.
#[doc(alias = "backend")]
pub trait PairStore: Send + Sync + 'static {
    /// The store's name in logs and errors, such as `redis` or `memory`.
    const KIND: &'static str;

    /// Registers a worker in the current interval.
    ///
    /// # Errors
    /// The error's variant tells the worker whether the registration may have been counted. When in
    /// doubt, return [`RegistrationError::Unknown`].
    fn register(
        &self,
        request: Request<'_>,
    ) -> impl Future<Output = Result<Registered, RegistrationError>> + Send;

    /// Returns whether [`register`](PairStore::register) is idempotent, which means that it counts
    /// each [`IdempotencyKey`](crate::IdempotencyKey) only once per interval.
    ///
    /// If this returns `true`, a worker with pairs retries at once after a broken connection. If it
    /// returns `false`, a retry could count the worker twice, so the worker waits for the next
    /// interval, and the whole group pauses.
    ///
    /// To support this, store the index that you assign to a [request's
    /// key](Request::idempotency_key) in the same atomic step that counts the request. When the
    /// same key arrives again in the same interval:
    ///
    /// - If the interval and its counter's [stamp](Request::stamp) are unchanged, do not count the
    ///   request. Reply with the stored index and the registry's *current* time.
    /// - If the stamp has changed, count the request again. The counter has lost writes, so another
    ///   worker may have received the stored index in the meantime.
    ///
    /// [`scripts::register`](crate::scripts::register) does all this.
    #[doc(alias = "idempotent")]
    fn recognizes_repeats(&self) -> bool;

    /// Sends a [`HandOff`] message, and returns the reply.
    ///
    /// In a hand-off, a new worker waits to take over the index of a leaving worker, so that the
    /// rest of the group does not have to pause.
    ///
    /// # Errors
    /// The same as [`register`](PairStore::register). Hand-off messages are safe to retry.
    ///
    /// A store without hand-offs returns [`RegistrationError::NotExecuted`]. The whole group then
    /// pauses whenever a worker is replaced.
    fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> impl Future<Output = Result<HandOffReply, RegistrationError>> + Send;

    /// Offers a worker's index to a successor, after the worker has shut down gracefully. This is
    /// the leaving worker's last step in a [hand-off](PairStore::hand_off). A store without
    /// hand-offs does nothing.
    ///
    /// This is best effort: safety does not depend on it, and the driver cancels it after a short
    /// timeout.
    fn release(
        &self,
        group: &Group,
        worker: WorkerId,
        left: Left,
    ) -> impl Future<Output = ()> + Send;
}

/// Several workers can share a store that cannot be cloned.
impl<R: PairStore> PairStore for Arc<R> {
    const KIND: &'static str = R::KIND;

    fn register(
        &self,
        request: Request<'_>,
    ) -> impl Future<Output = Result<Registered, RegistrationError>> + Send {
        (**self).register(request)
    }

    fn recognizes_repeats(&self) -> bool {
        (**self).recognizes_repeats()
    }

    fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> impl Future<Output = Result<HandOffReply, RegistrationError>> + Send {
        (**self).hand_off(group, worker, message)
    }

    fn release(
        &self,
        group: &Group,
        worker: WorkerId,
        left: Left,
    ) -> impl Future<Output = ()> + Send {
        (**self).release(group, worker, left)
    }
}
