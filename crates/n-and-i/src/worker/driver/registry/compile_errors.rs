//! Programs that must not compile, because each would go wrong in silence.
//!
//! Each follows a variant that compiles and differs in one place, so that a typo cannot be the
//! reason why it fails.

/// A store for partitions cannot serve pairs.
///
/// ```
/// use n_and_i::*;
/// fn start(store: impl LeaseStore, runtime: impl Runtime, config: Config<Partitions>) {
///     _ = discover(store, runtime, config);
/// }
/// ```
///
/// ```compile_fail,E0308
/// use n_and_i::*;
/// fn start(store: impl LeaseStore, runtime: impl Runtime, config: Config<Pairs>) {
///     _ = discover(store, runtime, config);
/// }
/// ```
struct PairsOnALeaseStore;

/// A store for pairs cannot serve partitions.
///
/// ```
/// use n_and_i::*;
/// fn start(store: impl PairStore, runtime: impl Runtime, config: Config<Pairs>) {
///     _ = discover(store, runtime, config);
/// }
/// ```
///
/// ```compile_fail,E0308
/// use n_and_i::*;
/// fn start(store: impl PairStore, runtime: impl Runtime, config: Config<Partitions>) {
///     _ = discover(store, runtime, config);
/// }
/// ```
struct PartitionsOnAPairStore;

/// In a nested move, the new workers would not wait for the oldest ones.
///
/// ```
/// use n_and_i::*;
/// fn registry([a, b, c]: [MemoryRegistry; 3]) -> impl Registry {
///     a.moved_from(b)
/// }
/// ```
///
/// ```compile_fail,E0277
/// use n_and_i::*;
/// fn registry([a, b, c]: [MemoryRegistry; 3]) -> impl Registry {
///     a.moved_from(Registry::<Pairs>::moved_from(b, c))
/// }
/// ```
struct NestedMove;

/// A group moves from one place at a time.
///
/// ```
/// use n_and_i::*;
/// fn registry([a, b, c]: [MemoryRegistry; 3]) -> impl Registry {
///     Registry::<Pairs>::moved_from(a, b)
/// }
/// ```
///
/// ```compile_fail,E0277
/// use n_and_i::*;
/// fn registry([a, b, c]: [MemoryRegistry; 3]) -> impl Registry {
///     Registry::<Pairs>::moved_from(a, b).moved_from(c)
/// }
/// ```
struct TwoMovesInARow;

/// A wrapper around a move would hide the move from the worker.
///
/// ```
/// use n_and_i::*;
/// fn wrap(store: impl LeaseStore) -> impl LeaseStore {
///     store
/// }
/// fn registry([new, old]: [MemoryRegistry; 2]) -> impl Registry<Partitions> {
///     wrap(new).moved_from(old)
/// }
/// ```
///
/// ```compile_fail,E0277
/// use n_and_i::*;
/// fn wrap(store: impl LeaseStore) -> impl LeaseStore {
///     store
/// }
/// fn registry([new, old]: [MemoryRegistry; 2]) -> impl Registry<Partitions> {
///     wrap(Registry::<Partitions>::moved_from(new, old))
/// }
/// ```
struct WrapperAroundAMove;

/// Behind a wrapper without `execute_view`, a worker could not publish its address.
///
/// ```
/// use n_and_i::partitions::{Answer, Request, ViewReply, ViewRequest};
/// use n_and_i::{Group, LeaseStore, RegistrationError as Error};
/// struct Wrapper<R>(R);
/// impl<R: LeaseStore> LeaseStore for Wrapper<R> {
///     const KIND: &'static str = R::KIND;
///     async fn execute(&self, group: &Group, request: Request) -> Result<Answer, Error> {
///         self.0.execute(group, request).await
///     }
///     async fn execute_view(&self, group: &Group, view: ViewRequest) -> Result<ViewReply, Error> {
///         self.0.execute_view(group, view).await
///     }
/// }
/// ```
///
/// ```compile_fail,E0046
/// use n_and_i::partitions::{Answer, Request, ViewReply, ViewRequest};
/// use n_and_i::{Group, LeaseStore, RegistrationError as Error};
/// struct Wrapper<R>(R);
/// impl<R: LeaseStore> LeaseStore for Wrapper<R> {
///     const KIND: &'static str = R::KIND;
///     async fn execute(&self, group: &Group, request: Request) -> Result<Answer, Error> {
///         self.0.execute(group, request).await
///     }
/// }
/// ```
struct WrapperWithoutAView;

/// Behind a wrapper that forwards only `register`, every rollout would pause the group. The docs of
/// `PairStore` have the variant that compiles.
///
/// ```compile_fail,E0046
/// use n_and_i::{PairStore, Registered, RegistrationError, Request};
/// struct Wrapper<R>(R);
/// impl<R: PairStore> PairStore for Wrapper<R> {
///     const KIND: &'static str = R::KIND;
///     async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
///         self.0.register(request).await
///     }
/// }
/// ```
struct WrapperWithoutHandOffs;

/// Code that is generic over the mode can clone a move, and start a worker on it.
///
/// ```
/// use n_and_i::*;
/// fn start<S: 'static>(
///     new: impl Registry<S> + LeaseStore + Clone,
///     old: MemoryRegistry,
///     runtime: impl Runtime,
///     config: Config<S>,
/// ) -> Peers<S> {
///     discover(new.moved_from(old).clone(), runtime, config).0
/// }
/// ```
struct GenericMove;
