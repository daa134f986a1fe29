//! The requests with which a worker keeps its guard during a move.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use n_and_i::partitions::{self, Answer, ViewReply, ViewRequest};
use n_and_i::{
    Config, Group, HandOff, HandOffReply, LeaseStore, Left, PairStore, Registered,
    RegistrationError, Registry, Request, WorkerId, discover,
};
use n_and_i_test_support::manual::{Driver, INTERVAL, Workers, change, config, partitioned};
use n_and_i_test_support::{Link, Server, Sharing};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Place {
    Old,
    New,
}

/// Where each registration or lease request for the group went, and under which id.
type Requests = Arc<Mutex<Vec<(Place, WorkerId)>>>;

/// A store that records its requests in a list that it shares with the other store.
#[derive(Clone)]
struct Recording {
    link: Link,
    place: Place,
    requests: Requests,
}

impl Recording {
    fn record(&self, group: &Group, id: WorkerId) {
        // Leave out the scratch groups.
        if group.tag() == config().group().tag() {
            self.requests.lock().unwrap().push((self.place, id));
        }
    }
}

impl PairStore for Recording {
    const KIND: &'static str = "recording";

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        self.record(request.group(), request.worker());
        self.link.register(request).await
    }

    fn recognizes_repeats(&self) -> bool {
        self.link.recognizes_repeats()
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        self.link.hand_off(group, worker, message).await
    }

    async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
        self.link.release(group, worker, left).await;
    }
}

impl LeaseStore for Recording {
    const KIND: &'static str = "recording";

    async fn execute(
        &self,
        group: &Group,
        request: partitions::Request,
    ) -> Result<Answer, RegistrationError> {
        self.record(group, request.worker);
        self.link.execute(group, request).await
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.link.execute_view(group, request).await
    }
}

/// Workers that have taken over from an old worker.
struct Move<S> {
    group: Workers<S>,
    /// The new workers' link to the old store.
    old: Link,
    requests: Requests,
}

impl<S: Sharing> Move<S>
where
    Recording: Registry<S>,
{
    /// Starts the new workers from clones of one `Moved`, and lets the old worker crash.
    fn finished(config: &Config<S>, workers: usize) -> Self {
        let mut group = Workers::new(config.clone());
        group.join();
        group.pass(4 * INTERVAL);

        let requests = Requests::default();
        let recording = |link, place| Recording { link, place, requests: Arc::clone(&requests) };
        let old = group.registry.server().link();
        let new = recording(Server::on(group.time.clone()).link(), Place::New);
        let moved = new.moved_from(recording(old.clone(), Place::Old));
        for _ in 0..workers {
            let (peers, driver) = discover(moved.clone(), group.time.clone(), config.clone());
            group.peers.push(peers);
            group.drivers.push(Driver::of(&group.time, driver));
        }
        group.pass(2 * INTERVAL);
        drop((group.drivers.remove(0), group.peers.remove(0)));
        group.pass(10 * INTERVAL);
        Self { group, old, requests }
    }

    fn take_requests(&self) -> Vec<(Place, WorkerId)> {
        std::mem::take(&mut self.requests.lock().unwrap())
    }
}

/// Returns the ids under which requests went to this place.
fn ids(requests: &[(Place, WorkerId)], place: Place) -> BTreeSet<WorkerId> {
    requests.iter().filter(|request| request.0 == place).map(|request| request.1).collect()
}

#[test]
fn the_guard_is_renewed_before_every_request_to_the_new_store() {
    fn check<S: Sharing>(config: &Config<S>)
    where
        Recording: Registry<S>,
    {
        let mut moved = Move::finished(config, 1);
        let places: Vec<_> = moved.take_requests().iter().map(|request| request.0).collect();
        assert_eq!(places[0], Place::Old);
        assert!(!places.windows(2).any(|two| two == [Place::New; 2]), "{places:?}");
        let lease = change(&mut moved.group.peers[0]).lease().unwrap();
        assert!(lease.is_live());

        // Without its guard, the worker must not renew its lease.
        moved.old.cut();
        moved.group.pass(2 * INTERVAL);
        assert_eq!(ids(&moved.take_requests(), Place::New), BTreeSet::new());
        assert!(!lease.may_finish());
    }
    check(&config());
    check(&partitioned());
}

#[test]
fn with_pairs_the_guard_keeps_one_id_that_is_not_the_workers() {
    let requests = Move::finished(&config(), 1).take_requests();
    let (guards, workers) = (ids(&requests, Place::Old), ids(&requests, Place::New));
    assert_eq!((guards.len(), workers.len()), (1, 1));
    assert_ne!(guards, workers);
}

#[test]
fn two_workers_that_start_from_clones_of_one_move_have_two_guards() {
    fn check<S: Sharing>(config: &Config<S>)
    where
        Recording: Registry<S>,
    {
        let mut moved = Move::finished(config, 2);
        assert_eq!(ids(&moved.take_requests(), Place::Old).len(), 2);
        for peers in &mut moved.group.peers {
            assert!(change(peers).lease().unwrap().is_live());
        }
    }
    check(&config());
    check(&partitioned());
}
