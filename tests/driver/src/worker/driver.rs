//! The driver on Tokio's paused clock: every deadline is met to the millisecond of its timers.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::partitions::{Answer, Request, Table};
use n_and_i::{
    Config, Group, IdempotencyKey, Instant, Lease, LeaseStore, PairStore, Peers, Reason,
    Registered, RegistrationError, Runtime, ServerTime,
};
use n_and_i_test_support::{Fault, Link, Server};
use n_and_i_tokio::{TestRegistry, Tokio, discover_on};

use crate::fixtures::spawn::spawn_boxed;
use crate::fixtures::stores::{no_hand_offs, no_view};

const INTERVAL: Duration = Duration::from_secs(10);

fn config() -> Config {
    Config::new("driver", INTERVAL).unwrap()
}

fn start() -> (Tokio, Link, Peers) {
    let tokio = Tokio::with_tokio_clock();
    let registry = Server::on(tokio.clone()).link();
    let peers = discover_on(tokio.clone(), registry.clone(), config()).unwrap();
    (tokio, registry, peers)
}

async fn lease(peers: &mut Peers) -> Lease {
    loop {
        let change = peers.next().await.expect("the worker goes on");
        if let Some(lease) = change.lease() {
            return lease;
        }
    }
}

/// Tokio's timers wake up within a millisecond after the deadline.
fn assert_at(actual: Instant, expected: Instant) {
    let late = actual.saturating_duration_since(expected);
    assert!(
        actual >= expected && late <= Duration::from_millis(2),
        "{actual:?} is not {expected:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_settled_worker_registers_once_per_interval_and_stays_quiet() {
    let (_tokio, registry, mut peers) = start();
    assert_eq!(peers.next().await.unwrap().reason(), Some(Reason::Starting));
    let lease = lease(&mut peers).await;
    assert_eq!(registry.times().len(), 3);
    let before = registry.times().len();
    let quiet = tokio::time::timeout(INTERVAL.mul_f64(100.5), peers.next()).await;
    assert!(quiet.is_err());
    assert_eq!(registry.times().len() - before, 100);
    assert!(lease.is_live());
    assert!(lease.remaining() <= INTERVAL.mul_f64(1.15));
}

#[tokio::test(start_paused = true)]
async fn failures_are_retried_with_back_off_and_never_reach_the_loop() {
    let (tokio, registry, mut peers) = start();
    let held = lease(&mut peers).await;
    let last = *registry.times().last().unwrap();
    registry.plan((0..8).map(|_| Fault::Refuse));
    let change = peers.next().await.unwrap();
    assert_eq!(change.reason(), Some(Reason::Expired));
    assert!(!held.is_live());
    // The lease ended one interval and the gap after the last good registration was sent.
    assert_at(tokio.now(), last.saturating_add(INTERVAL.mul_f64(1.15)));
    let again = lease(&mut peers).await;
    assert!(again.token() > held.token());

    let calls = registry.times();
    let failed = calls.iter().position(|&call| call > last).unwrap();
    // The quick retries share the first eighth of an interval.
    let step = INTERVAL / 32;
    for (retry, wait) in [0, 1, 3, 8, 16, 32, 32, 32].into_iter().enumerate() {
        let expected = calls[failed + retry].saturating_add(step * wait);
        assert_at(calls[failed + retry + 1], expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_registration_that_hangs_is_dropped_after_an_interval() {
    let (_tokio, registry, mut peers) = start();
    lease(&mut peers).await;
    let before = registry.times().len();
    registry.plan([Fault::Hang, Fault::Hang]);
    assert_eq!(peers.next().await.unwrap().reason(), Some(Reason::Expired));
    assert_eq!(registry.waiting(), 1);
    lease(&mut peers).await;
    assert_eq!(registry.waiting(), 0);
    let calls = registry.times();
    assert_at(calls[before + 1], calls[before].saturating_add(INTERVAL));
    assert_at(calls[before + 2], calls[before + 1].saturating_add(INTERVAL));
}

#[tokio::test(start_paused = true)]
async fn dropping_the_stream_ends_the_lease_and_cancels_registration_at_once() {
    let (_tokio, registry, mut peers) = start();
    let held = lease(&mut peers).await;
    registry.plan([Fault::Hang]);
    tokio::time::sleep(INTERVAL.mul_f64(1.05)).await;
    assert_eq!(registry.waiting(), 1);
    assert!(held.is_live());
    drop(peers);
    assert!(!held.is_live(), "over before the driver gets to run");
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(registry.waiting(), 0, "the registration is dropped too");
    let calls = registry.times().len();
    tokio::time::sleep(5 * INTERVAL).await;
    assert_eq!(registry.times().len(), calls);
}

#[tokio::test(start_paused = true)]
async fn a_slow_consumer_gets_only_the_latest_change_and_no_duplicate() {
    let tokio = Tokio::with_tokio_clock();
    // Without an idempotency key, one lost answer ends the lease.
    let registry = Server::on(tokio.clone()).link().without_idempotency_keys();
    let mut peers = discover_on(tokio.clone(), registry.clone(), config()).unwrap();
    let held = lease(&mut peers).await;
    // Lost and regained between two polls: one change, with a new lease.
    registry.plan([Fault::LoseAnswer]);
    tokio::time::sleep(8 * INTERVAL).await;
    let change = peers.next().await.unwrap();
    let regained = change.lease().unwrap();
    assert!(regained.token() > held.token());
    assert!(!held.is_live() && regained.is_live());
    // What was lost meanwhile had its own drain deadline.
    assert!(change.drain_window().is_some_and(|window| window.deadline() < tokio.now()));
    assert_eq!(change.drain_window().unwrap().remaining(), Duration::ZERO);

    // Lost and read, then regained and lost between two polls: no change.
    registry.plan([Fault::LoseAnswer]);
    assert_eq!(peers.next().await.unwrap().reason(), Some(Reason::Expired));
    tokio::time::sleep(4 * INTERVAL).await;
    registry.plan([Fault::LoseAnswer, Fault::LoseAnswer, Fault::LoseAnswer]);
    tokio::time::sleep(2 * INTERVAL).await;
    let nothing = tokio::time::timeout(Duration::from_millis(1), peers.next()).await;
    assert!(nothing.is_err(), "{nothing:?}");
    lease(&mut peers).await;
}

#[tokio::test(start_paused = true)]
async fn a_lease_expires_on_time_even_before_the_driver_is_polled() {
    let (_tokio, registry, mut peers) = start();
    let held = lease(&mut peers).await;
    registry.plan([Fault::Hang]);
    tokio::time::sleep(INTERVAL).await;
    let until = held.remaining();
    tokio::time::advance(until.checked_sub(Duration::from_nanos(1)).unwrap()).await;
    assert!(held.is_live());
    tokio::time::advance(Duration::from_nanos(1)).await;
    // The driver has not been polled between these two lines.
    assert!(!held.is_live());
    assert_eq!(held.remaining(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
#[ignore = "long simulation"]
async fn ten_thousand_workers_settle_in_one_process() {
    const WORKERS: i64 = 10_000;
    let registry = TestRegistry::new();
    // Wide enough that two slots are further apart than Tokio's timers are coarse.
    let config = Config::new("many", Duration::from_secs(60)).unwrap();
    let mut group: Vec<_> =
        (0..WORKERS).map(|_| registry.discover(config.clone()).unwrap()).collect();
    let mut owned = Vec::new();
    for peers in &mut group {
        owned.push(lease(peers).await);
    }
    let mut indices: Vec<_> = owned.iter().map(Lease::i).collect();
    indices.sort_unstable();
    assert!(indices.iter().copied().eq(0..WORKERS));
    assert!(owned.iter().all(|lease| lease.n() == WORKERS && lease.is_live()));
}

/// A registry that loses its data after every request.
struct Forgetful(AtomicU32);

impl LeaseStore for Forgetful {
    const KIND: &'static str = "forgetful";

    async fn execute(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        let count = self.0.fetch_add(1, Ordering::Relaxed);
        let at = ServerTime::from_micros(1_800_000_000_000_000 + u64::from(count));
        Ok(Table::answer(&mut None, group.terms().into(), &request, at, Some(0)))
    }

    no_view!();
}

#[tokio::test(start_paused = true)]
async fn repeated_data_loss_is_reported_and_causes_no_retry_storm() {
    let registry = Arc::new(Forgetful(AtomicU32::new(0)));
    let config = config().with_partitions(60).unwrap();
    let peers = discover_on(Tokio::with_tokio_clock(), Arc::clone(&registry), config).unwrap();
    let handle = peers.handle();
    let work = spawn_boxed(peers.run(async |_| Ok::<(), Infallible>(())));
    tokio::time::sleep(INTERVAL * 20).await;
    let asked = registry.0.load(Ordering::Relaxed);
    assert!((20..400).contains(&asked), "{asked}");
    let error = handle.last_error().expect("something is wrong").to_string();
    assert!(error.contains("the registry has lost its data again"), "{error}");
    handle.stop();
    tokio::time::timeout(INTERVAL * 3, work).await.expect("it ends").unwrap().unwrap();
}

/// Gives its worker's first idempotency key a fixed value, as if the process were one of several
/// that were restored from the same snapshot.
struct Restored {
    link: Link,
    keys: Mutex<Vec<IdempotencyKey>>,
}

impl PairStore for Restored {
    const KIND: &'static str = "restored";

    fn recognizes_repeats(&self) -> bool {
        true
    }

    async fn register(
        &self,
        request: n_and_i::Request<'_>,
    ) -> Result<Registered, RegistrationError> {
        let key = request.idempotency_key().unwrap();
        let is_inherited = {
            let mut keys = self.keys.lock().unwrap();
            keys.push(key);
            keys[0] == key
        };
        let key = if is_inherited { IdempotencyKey::from_u128(1) } else { key };
        self.link.register(request.with_idempotency_key(key)).await
    }

    no_hand_offs!();
}

#[tokio::test(start_paused = true)]
async fn clones_of_a_process_snapshot_get_different_indexes_and_stable_idempotency_keys() {
    let tokio = Tokio::with_tokio_clock();
    let server = Server::on(tokio.clone());
    let registries =
        [(); 2].map(|()| Arc::new(Restored { link: server.link(), keys: Mutex::default() }));
    let mut copies =
        registries.clone().map(|registry| discover_on(tokio.clone(), registry, config()).unwrap());
    let mut leases = Vec::new();
    for peers in &mut copies {
        leases.push(lease(peers).await);
    }
    assert_ne!(leases[0].i(), leases[1].i());

    tokio::time::sleep(5 * INTERVAL).await;
    assert!(leases.iter().all(|lease| lease.n() == 2 && lease.is_live()));
    for registry in registries {
        let keys = registry.keys.lock().unwrap();
        let latest = &keys[keys.len() - 5..];
        assert!(latest.iter().all(|key| *key == latest[0]), "{keys:?}");
    }
}
