//! A service that gets a request at the worst moment: just when the key's partition is revoked.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::LeaseStore;
use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i_test_support::paused::{join, pass};
use n_and_i_tokio::routing::{Gateway, Owner, Peer};
use n_and_i_tokio::{Config, Handle, Partitions, Tokio};
use tokio::time::{Instant, sleep};

use super::store::Store;
use crate::fixtures::spawn::spawn_boxed;

/// Workers, whose addresses are their indices, and a gateway. Clones share everything.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) store: Store,
    pub(super) gateway: Gateway,
    config: Config<Partitions>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    workers: Vec<Handle>,
    /// How long a partition's work takes to finish.
    time_to_finish: Duration,
    sends_requests: bool,
    /// How many requests were sent, and how long each served one has waited.
    sent: usize,
    waits: Vec<Duration>,
}

impl Service {
    /// Returns a settled service. `phase` shifts the renewals against each other and against what
    /// follows.
    pub(super) async fn settled(
        store: Store,
        config: Config<Partitions>,
        workers: usize,
        phase: u8,
    ) -> Self {
        let (gateway, driver) =
            n_and_i::gateway(store.clone(), Tokio::with_tokio_clock(), config.clone());
        spawn_boxed(driver);
        let service = Self { store, gateway, config, state: Arc::default() };
        for _ in 0..workers {
            service.start();
            pass(0.047 * f64::from(phase)).await;
        }
        pass(25.0).await;
        service.gateway.refresh_owners().await.unwrap();
        for worker in service.workers() {
            worker.refresh_owners().await.unwrap();
        }
        pass(5.0 + 0.11 * f64::from(phase)).await;
        service.state.lock().unwrap().sends_requests = true;
        service.store.take_traffic();
        service
    }

    pub(super) fn workers(&self) -> Vec<Handle> {
        self.state.lock().unwrap().workers.clone()
    }

    pub(super) fn worker(&self, index: usize) -> Handle {
        self.state.lock().unwrap().workers[index].clone()
    }

    pub(super) fn set_time_to_finish(&self, time_to_finish: Duration) {
        self.state.lock().unwrap().time_to_finish = time_to_finish;
    }

    /// Forgets the waits and the store's traffic so far. No request may be waiting.
    pub(super) fn forget_requests(&self) {
        let mut state = self.state.lock().unwrap();
        state.sent = 0;
        state.waits.clear();
        self.store.take_traffic();
    }

    pub(super) fn start(&self) {
        let mut state = self.state.lock().unwrap();
        let config = self.config.clone().with_address(state.workers.len().to_string()).unwrap();
        let peers = join(self.store.clone(), config);
        state.workers.push(peers.handle());
        let service = self.clone();
        spawn_boxed(peers.run_each(async move |partition| {
            partition.ended().await;
            service.send_requests(partition.number());
            let time_to_finish = service.state.lock().unwrap().time_to_finish;
            if !time_to_finish.is_zero() {
                sleep(time_to_finish).await;
            }
            Ok::<_, Infallible>(())
        }));
    }

    /// Does what `n-and-i drain` does, to the owner of partition 0.
    pub(super) async fn command_drain(&self) {
        let group = self.config.group();
        let Ok(ViewReply::View(view)) =
            self.store.link.execute_view(group, ViewRequest::Read).await
        else {
            panic!("the group has no view");
        };
        let owner = view.workers.iter().find(|worker| worker.partitions.contains(0)).unwrap();
        let command = ViewRequest::Command {
            era: view.era,
            expected: view.command_stamp,
            worker: owner.id,
            drain: true,
        };
        let reply = self.store.link.execute_view(group, command).await;
        assert!(matches!(reply, Ok(ViewReply::Accepted { .. })));
    }

    /// Stops the service, and returns the longest wait. Every request must have been served.
    pub(super) fn finish(self) -> Duration {
        let mut state = self.state.lock().unwrap();
        state.sends_requests = false;
        state.workers.drain(..).for_each(|worker| worker.stop());
        assert_eq!(state.waits.len(), state.sent, "some requests still wait");
        state.waits.iter().copied().max().expect("a partition has moved")
    }

    /// Sends a request for `key` to each worker and to the gateway.
    fn send_requests(&self, key: i32) {
        let mut state = self.state.lock().unwrap();
        if !state.sends_requests {
            return;
        }
        state.sent += state.workers.len() + 1;
        for receiver in state.workers.iter().cloned().map(Some).chain([None]) {
            let service = self.clone();
            spawn_boxed(async move {
                let began = Instant::now();
                match receiver {
                    Some(worker) => service.route(&worker, key).await,
                    None => service.route_at_gateway(key).await,
                }
                service.state.lock().unwrap().waits.push(began.elapsed());
            });
        }
    }

    /// The retry loop of `n_and_i_tokio::routing`.
    async fn route(&self, worker: &Handle, key: i32) {
        loop {
            match worker.owner_of(&key).await.unwrap() {
                Owner::Local(_) => return,
                Owner::Remote(peer) if self.forward(&peer, key).await => return,
                _ => worker.refresh_owners().await.unwrap(),
            }
        }
    }

    async fn route_at_gateway(&self, key: i32) {
        loop {
            match self.gateway.owner_of(&key).await.unwrap() {
                Some(peer) if self.forward(&peer, key).await => return,
                _ => self.gateway.refresh_owners().await.unwrap(),
            }
        }
    }

    /// Returns whether the peer has served the request.
    async fn forward(&self, peer: &Peer, key: i32) -> bool {
        let Some(address) = peer.address() else { return false };
        let receiver = self.worker(address.parse().unwrap());
        matches!(receiver.owner_of(&key).await, Ok(Owner::Local(_)))
    }
}
