//! Makes a history with pairs follow from its seed.
//!
//! A worker with pairs draws its id from the operating system. If several such workers leave at
//! once, the order of their ids decides which successor gets which place.

use std::sync::OnceLock;

use n_and_i::partitions::{self, Answer, ViewReply, ViewRequest};
use n_and_i::{
    Group, HandOff, HandOffReply, LeaseStore, Left, PairStore, Registered, RegistrationError,
    Request, WorkerId,
};
use n_and_i_test_support::paused::worker_id;

/// The registry of one worker with pairs, which replaces that worker's random id.
pub(super) struct SeededPairs<R> {
    registry: R,
    random_id: OnceLock<WorkerId>,
    seeded_id: WorkerId,
}

impl<R> SeededPairs<R> {
    pub(super) fn new(registry: R) -> Self {
        Self { registry, random_id: OnceLock::new(), seeded_id: worker_id() }
    }

    fn replace(&self, id: WorkerId) -> WorkerId {
        let first = *self.random_id.get_or_init(|| id);
        assert_eq!(id, first, "a worker must keep its id, even as a successor");
        self.seeded_id
    }
}

impl<R: PairStore> PairStore for SeededPairs<R> {
    const KIND: &'static str = R::KIND;

    fn recognizes_repeats(&self) -> bool {
        self.registry.recognizes_repeats()
    }

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        let worker = self.replace(request.worker());
        self.registry.register(request.with_worker(worker)).await
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        self.registry.hand_off(group, self.replace(worker), message).await
    }

    async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
        self.registry.release(group, self.replace(worker), left).await;
    }
}

/// A move needs lease requests, also with pairs.
impl<R: LeaseStore> LeaseStore for SeededPairs<R> {
    const KIND: &'static str = R::KIND;

    async fn execute(
        &self,
        group: &Group,
        request: partitions::Request,
    ) -> Result<Answer, RegistrationError> {
        self.registry.execute(group, request).await
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.registry.execute_view(group, request).await
    }
}
