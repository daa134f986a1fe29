//! A group of workers, each of which may have a registry of its own.

use std::ops::Deref;
use std::time::Duration;

use n_and_i::{Config, Partitions};
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{Members, Sharing};

use crate::executor::{Executor, Runtime, Token};
use crate::registry::AnyRegistry;
use crate::row::GAP;
use crate::subject::PARTITIONS;
use crate::workers::join_one;

/// The interval of these groups. A former primary accepts writes for five such intervals.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn pairs() -> Config {
    Config::new("workforce", INTERVAL).expect("a good name").with_gap(GAP).expect("a good gap")
}

pub(crate) fn partitions() -> Config<Partitions> {
    pairs().with_partitions(PARTITIONS).expect("a good number")
}

/// [`Members`] together with the runtime on which they run. Dropping it checks that no task has had
/// two owners.
pub(crate) struct Workforce<S: Sharing> {
    members: Members<S>,
    config: Config<S>,
    workers: Vec<Token>,
    pub(crate) executor: Executor,
}

impl<S: Sharing> Workforce<S> {
    /// Creates an empty group on Tokio.
    pub(crate) fn of(config: &Config<S>) -> Self {
        Self::on(Runtime::Tokio, config)
    }

    pub(crate) fn on(runtime: Runtime, config: &Config<S>) -> Self {
        Self {
            members: Members::of(config),
            config: config.clone(),
            workers: Vec::new(),
            executor: Executor::start(runtime),
        }
    }

    /// Starts a worker, and returns its number.
    pub(crate) fn join(&mut self, registry: &AnyRegistry) -> usize {
        self.workers.push(join_one(&mut self.members, registry, &self.config, &self.executor));
        self.workers.len() - 1
    }

    /// Starts a worker with its own `RedisRegistry::connect`.
    pub(crate) fn join_by_url(&mut self, url: String) -> usize {
        let registry = self.executor.run(RedisRegistry::connect(url)).expect("a good URL");
        self.join(&AnyRegistry::new(registry))
    }
}

impl<S: Sharing> Deref for Workforce<S> {
    type Target = Members<S>;

    fn deref(&self) -> &Members<S> {
        &self.members
    }
}
