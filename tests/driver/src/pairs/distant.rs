//! A slow link for every request of pairs.

use n_and_i::{
    Config, Group, HandOff, HandOffReply, Handle, Left, PairStore, Registered, RegistrationError,
    Request, WorkerId,
};
use n_and_i_test_support::Link;
use n_and_i_test_support::paused::{join, pass};

/// A link on which a request and its reply each take half of `round_trip` seconds.
pub(super) struct Distant {
    pub(super) link: Link,
    pub(super) round_trip: f64,
}

impl Distant {
    async fn deliver<T>(&self, request: impl Future<Output = T>) -> T {
        pass(self.round_trip / 2.0).await;
        let reply = request.await;
        pass(self.round_trip / 2.0).await;
        reply
    }

    /// Starts a worker whose jobs take no time.
    pub(super) fn start_worker(self, config: Config) -> Handle {
        let mut peers = join(self, config);
        let handle = peers.handle();
        tokio::spawn(async move { while peers.next().await.is_some() {} });
        handle
    }
}

impl PairStore for Distant {
    const KIND: &'static str = "distant";

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        self.deliver(self.link.register(request)).await
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        self.deliver(self.link.hand_off(group, worker, message)).await
    }

    async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
        self.deliver(self.link.release(group, worker, left)).await;
    }

    fn recognizes_repeats(&self) -> bool {
        false
    }
}
