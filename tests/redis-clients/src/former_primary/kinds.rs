//! The kinds of worker, which differ in how they find the primary and when they leave it.

use std::collections::HashMap;
use std::convert::identity;
use std::sync::mpsc::{self, Sender};

use n_and_i::{BoxError, Config};
use n_and_i_fred::FredRegistry;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{FaultProxy, Members, SentinelSetup, Sharing, Span};
use redis::AsyncConnectionConfig;
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::sentinel::{SentinelClient, SentinelServerType};

use super::fleet::Registries;
use super::own_loop;
use super::previous::PreviousScripts;
use crate::executor::{Executor, Runtime, Token};
use crate::registry::{AnyRegistry, ErrorLog};
use crate::subject::PARTITIONS;
use crate::workers::join_one;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Kind {
    /// `RedisRegistry::connect` with sentinels, which `exec` uses too. It asks the sentinels with each
    /// request.
    Connect,
    /// The same with one address for all sentinels, as with a Kubernetes Service.
    Service,
    /// `RedisRegistry::from_factory`, with the sentinel client of redis-rs.
    Factory,
    /// The same with the scripts of the last release.
    Previous,
    /// `RedisWorker`, or with partitions a loop that builds each `Call`. Both use that client too.
    OwnLoop,
    /// `RedisRegistry::connect`, with a fixed address that moves to the new primary.
    Address,
    /// `FredRegistry::connect`, with that address.
    FredAtAddress,
}

impl Kind {
    /// All kinds but the variants `Service` and `Previous`, which only some tests need.
    pub(super) const ALL: [Self; 5] =
        [Self::Connect, Self::Factory, Self::OwnLoop, Self::Address, Self::FredAtAddress];
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Mode {
    Pairs,
    Partitions,
}

/// A running worker of any kind. Dropping it ends the worker.
pub(super) struct Worker {
    /// Returns what the worker has owned so far.
    pub(super) spans: Box<dyn Fn() -> Vec<Span>>,
    pub(super) errors: ErrorLog,
    pub(super) _token: Option<Token>,
}

/// Starts workers on one set of servers.
pub(super) struct Launcher {
    /// The fixed address.
    pub(super) address: FaultProxy,
    /// The one address for all sentinels. At first it leads to sentinel 0.
    pub(super) service: FaultProxy,
    sentinel_url: String,
    sentinels: Sentinels,
    registries: Registries,
    /// The latest registry of each kind.
    latest: HashMap<Kind, AnyRegistry>,
    /// One for each worker, as if it were a process. A busy machine gives each thread only a small
    /// share. If all workers had to do with that, their requests would time out, and reconnecting
    /// would use up the share for good.
    executors: Vec<(Kind, Executor)>,
}

/// The settings for the sentinel client of redis-rs.
#[derive(Clone)]
pub(super) struct Sentinels {
    urls: Vec<String>,
    service: &'static str,
}

impl Sentinels {
    pub(super) fn client(&self) -> SentinelClient {
        SentinelClient::build(self.urls.clone(), self.service, None, SentinelServerType::Master)
            .expect("good URLs")
    }
}

impl Launcher {
    pub(super) fn new(setup: &SentinelSetup, registries: Registries) -> Self {
        Self {
            address: FaultProxy::start(setup.server(0).port()),
            service: FaultProxy::start(setup.sentinel(0).port()),
            sentinel_url: setup.url(),
            sentinels: Sentinels { urls: setup.urls(), service: setup.name() },
            registries,
            latest: HashMap::new(),
            executors: Vec::new(),
        }
    }

    /// Keeps later workers from sharing a registry with earlier ones, as if in another process.
    pub(super) fn forget_registries(&mut self) {
        self.latest.clear();
    }

    pub(super) fn start(&mut self, kind: Kind, mode: Mode, config: &Config) -> Worker {
        let partitions = config.clone().with_partitions(PARTITIONS).expect("a good number");
        let executor = Executor::start(Runtime::TokioCurrentThread);
        let worker = match (self.registry(kind, &executor), mode) {
            (Some(registry), Mode::Pairs) => discover(registry, config, &executor),
            (Some(registry), Mode::Partitions) => discover(registry, &partitions, &executor),
            (None, Mode::Pairs) => own_loop::with_pairs(&self.sentinels, config),
            (None, Mode::Partitions) => own_loop::with_partitions(&self.sentinels, &partitions),
        };
        self.executors.push((kind, executor));
        worker
    }

    /// Blocks the thread of each worker of these kinds, until the result is dropped.
    pub(super) fn stall(&self, kinds: &[Kind]) -> Vec<Sender<()>> {
        let stall = |(_, executor): &(Kind, Executor)| {
            let (sender, receiver) = mpsc::channel();
            executor.detach(async move { _ = receiver.recv() });
            sender
        };
        self.executors.iter().filter(|(kind, _)| kinds.contains(kind)).map(stall).collect()
    }

    /// Returns `None` for the kind that has no registry.
    fn registry(&mut self, kind: Kind, executor: &Executor) -> Option<AnyRegistry> {
        if let (Registries::Shared, Some(registry)) = (self.registries, self.latest.get(&kind)) {
            return Some(registry.clone());
        }
        let address = format!("redis://127.0.0.1:{}", self.address.port());
        let connect = |url| executor.run(RedisRegistry::connect(url)).expect("a good URL");
        let registry = match kind {
            Kind::Connect => AnyRegistry::new(connect(self.sentinel_url.clone())),
            Kind::Service => {
                let (port, name) = (self.service.port(), self.sentinels.service);
                AnyRegistry::new(connect(format!("redis+sentinel://127.0.0.1:{port}/{name}")))
            }
            Kind::Factory => AnyRegistry::new(from_factory(self.sentinels.clone(), identity)),
            Kind::Previous => {
                AnyRegistry::new(from_factory(self.sentinels.clone(), PreviousScripts))
            }
            Kind::OwnLoop => return None,
            Kind::Address => AnyRegistry::new(connect(address)),
            Kind::FredAtAddress => {
                AnyRegistry::new(executor.run(FredRegistry::connect(address)).expect("a good URL"))
            }
        };
        self.latest.insert(kind, registry.clone());
        Some(registry)
    }
}

fn discover<S: Sharing>(registry: AnyRegistry, config: &Config<S>, executor: &Executor) -> Worker {
    let errors = ErrorLog::default();
    let registry = registry.with_error_log(errors.clone());
    let mut members = Members::of(config);
    let token = join_one(&mut members, &registry, config, executor);
    Worker { spans: Box::new(move || members.spans()), errors, _token: Some(token) }
}

fn from_factory<C>(sentinels: Sentinels, wrap: fn(MultiplexedConnection) -> C) -> RedisRegistry
where
    C: ConnectionLike + Clone + Send + Sync + 'static,
{
    RedisRegistry::from_factory(move || {
        let mut sentinels = sentinels.client();
        async move {
            let config = AsyncConnectionConfig::new().set_response_timeout(None);
            Ok::<_, BoxError>(wrap(sentinels.get_async_connection_with_config(&config).await?))
        }
    })
}
