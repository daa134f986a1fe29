//! Measures the cost of checking a lease and of looking up an owner, and how late a consumer learns
//! that its lease has expired.
//!
//! `cargo bench -p n-and-i-performance --bench latency` takes about a minute.
//!
//! The time of a lookup excludes hashing the key, and includes dropping the answer.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use divan::Bencher;
use futures_util::FutureExt;
use n_and_i::{Config, Instant, Lease, MemoryRegistry, Owner, Peers, boot_time};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{RedisServer, any_runtime, eventually};
use tokio::runtime::Runtime;

const ROUNDS: usize = 10;
const WORKERS: usize = 50;

fn main() {
    let runtime = Runtime::new().expect("a runtime");
    let _entered = runtime.enter();
    divan::main();
    ends();
}

#[divan::bench(sample_size = 1_000)]
fn clock() -> Instant {
    boot_time()
}

#[divan::bench(sample_size = 1_000)]
fn is_live(bencher: Bencher<'_, '_>) {
    let config = Config::new("asked", Duration::from_secs(1)).expect("a good name");
    let mut peers = n_and_i_tokio::discover(MemoryRegistry::new(), config).expect("a runtime");
    let lease = any_runtime::lease(&mut peers);
    bencher.bench_local(|| lease.is_live());
    assert!(lease.is_live(), "the lease ended while it was asked");
}

/// Looks up integer ids, which need no hashing. The time includes dropping the answer.
#[divan::bench(sample_size = 1_000, args = ["local", "remote"])]
fn owner_of(bencher: Bencher<'_, '_>, kind: &str) {
    let config = Config::new("routed", Duration::from_secs(1))
        .and_then(|config| config.with_partitions(251));
    let (config, registry) = (config.expect("a valid group"), MemoryRegistry::new());
    let join = |()| n_and_i_tokio::discover(registry.clone(), config.clone()).expect("a runtime");
    let workers = [(); 2].map(join);
    let [local, remote] = workers.each_ref().map(Peers::handle);
    let ids = eventually("the group settles", || {
        let [own, other] = [&local, &remote].map(|handle| handle.status().partitions);
        (own.len().min(other.len()) == 125).then_some(if kind == "local" { own } else { other })
    });
    tokio::runtime::Handle::current().block_on(local.refresh_owners()).expect("a view");
    let mut ids = ids.iter().cycle();
    bencher.bench_local(|| {
        let owner = local.owner_of(ids.next().expect("a cycle")).now_or_never();
        assert!(matches!(owner, Some(Ok(Owner::Local(_) | Owner::Remote(_)))));
    });
}

/// Measures how late consumers learn of an expiry. In each round the group settles, the server
/// stops answering, and every lease expires.
fn ends() {
    let server = RedisServer::start();
    let registry = RedisRegistry::from_client(server.client());
    let config = Config::new("ends", Duration::from_millis(500)).expect("a good name");
    // The lease that each consumer has, and since when.
    let handed = Arc::new(Mutex::new(vec![(None::<Lease>, Instant::ORIGIN); WORKERS]));
    for worker in 0..WORKERS {
        let peers = n_and_i_tokio::discover(registry.clone(), config.clone());
        let (mut peers, handed) = (peers.expect("a runtime"), Arc::clone(&handed));
        tokio::spawn(async move {
            while let Some(change) = peers.next().await {
                let now = boot_time();
                handed.lock().unwrap()[worker] = (change.lease(), now);
            }
        });
    }
    let handed = || handed.lock().unwrap().clone();
    let mut late = Vec::new();
    for _ in 0..ROUNDS {
        eventually("all own", || handed().iter().all(|(lease, _)| lease.is_some()).then_some(()));
        server.suspend();
        // An answer that is under way may still renew a lease.
        std::thread::sleep(Duration::from_millis(20));
        let end = |lease: Lease| boot_time().saturating_add(lease.remaining());
        let ends: Vec<_> = handed().into_iter().map(|(lease, _)| lease.map(end)).collect();
        eventually("none owns", || handed().iter().all(|(lease, _)| lease.is_none()).then_some(()));
        for ((_, told), end) in handed().into_iter().zip(ends) {
            if let Some(end) = end {
                assert!(told >= end, "a consumer was told that its live lease is over");
                late.push(told.saturating_duration_since(end));
            }
        }
        server.resume();
    }
    late.sort();
    let (half, all) = (late[late.len() / 2], late[late.len() - 1]);
    println!("of {} consumers, half were told within {half:?}, all within {all:?}", late.len());
}
