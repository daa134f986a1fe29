//! The registries of this project keep the contract.

use std::time::Duration;

use fred::interfaces::ClientLike;
use fred::types::Builder;
use futures_lite::future::block_on;
use n_and_i::{
    Group, HandOff, HandOffReply, Left, MemoryRegistry, Registered, RegistrationError, Registry,
    Request, WorkerId,
};
use n_and_i_contract::{Check, Contract, Report, Threads};
use n_and_i_fred::FredRegistry;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;
use n_and_i_tokio::Tokio;

/// The checks of pairs, and of partitions: as many with leases as with places.
const ALL: usize = 12 + 14;
/// The checks of views.
const VIEW: usize = 2;
/// The check of repeats with pairs.
const REPEATS: usize = 1;

fn contract() -> Contract {
    Contract::new().with_interval(Duration::from_millis(400)).expect("an interval")
}

fn complete(report: &Report, kind: &str) {
    println!("{report}");
    assert_eq!(report.kind, kind);
    // Every registry here that keeps leases also offers a view, and recognizes repeats.
    let has_leases = report.passed.iter().any(|passed| passed.check == Check::Owners);
    assert_eq!(report.passed.len(), if has_leases { ALL + VIEW + REPEATS } else { ALL });
    assert_eq!(report.skipped.is_empty(), has_leases);
    assert!(report.passed.iter().all(|passed| passed.note.is_none()));
    for is_partitioned in [false, true] {
        let workers = |passed: &&n_and_i_contract::Passed| {
            passed.check == Check::Workers && passed.is_partitioned == is_partitioned
        };
        assert_eq!(report.passed.iter().filter(workers).count(), 1);
    }
}

/// Hides the lease table, so that partitions use the legacy protocol.
struct Places<R>(R);

impl<R: Registry> Registry for Places<R> {
    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        self.0.register(request).await
    }

    fn kind(&self) -> &'static str {
        self.0.kind()
    }

    fn keeps_places(&self) -> bool {
        self.0.keeps_places()
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        self.0.hand_off(group, worker, message).await
    }

    async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
        self.0.release(group, worker, left).await;
    }
}

#[test]
#[ignore = "long run in real time"]
fn the_memory_and_redis_registries_keep_the_contract_of_the_legacy_protocol() {
    let shared = MemoryRegistry::new();
    let report = block_on(contract().check(Threads, async || Places(shared.clone())));
    complete(&report.unwrap(), "memory");
    let server = RedisServer::start();
    let connect = async || Places(RedisRegistry::from_client(server.client()));
    complete(&block_on(contract().check(Threads, connect)).unwrap(), "redis");
}

#[test]
fn the_memory_registry_keeps_the_contract() {
    let shared = MemoryRegistry::new();
    let report = block_on(contract().check(Threads, async || shared.clone()));
    complete(&report.unwrap(), "memory");
}

#[tokio::test]
async fn the_redis_registry_keeps_the_contract_on_tokio() {
    let server = RedisServer::start();
    let connect = async || RedisRegistry::from_client(server.client());
    complete(&contract().check(Tokio::new(), connect).await.unwrap(), "redis");
}

#[test]
#[ignore = "long run in real time"]
fn the_redis_registry_keeps_the_contract_on_smol_with_a_prefix() {
    let server = RedisServer::start();
    let connect = async || RedisRegistry::from_client(server.client());
    // The server refuses every key without the prefix.
    server.command::<()>(&["ACL", "SETUSER", "default", "resetkeys", "~test:*"]);
    let contract = contract().with_prefix("test:").unwrap();
    let report = block_on(contract.check(Threads, connect));
    complete(&report.unwrap(), "redis");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_fred_registry_keeps_the_contract_on_tokio() {
    let server = RedisServer::start();
    let config = fred::types::config::Config::from_url(&server.url()).unwrap();
    let connect = async || {
        let mut builder = Builder::from_config(config.clone());
        builder.set_policy(fred::types::config::ReconnectPolicy::new_constant(0, 20));
        let client = builder.build().unwrap();
        client.init().await.unwrap();
        FredRegistry::new(client).unwrap()
    };
    complete(&contract().check(Tokio::new(), connect).await.unwrap(), "redis");
}

#[test]
fn an_invalid_interval_or_prefix_is_named_in_the_error() {
    let error = Contract::new().with_interval(Duration::ZERO).unwrap_err().to_string();
    assert!(error.starts_with("interval is 0ns"), "{error}");
    let error = Contract::new().with_prefix("a{").unwrap_err().to_string();
    assert!(error.starts_with("prefix is \"a{\""), "{error}");
}
