//! `RedisRegistry::connect` and `FredRegistry::connect`, which must behave alike.

mod hand_off;
mod parameters;
mod startup;

use std::time::Duration;

use libtest_mimic::Trial;
use n_and_i::{Config, PairStore, Request, Stamp};
use n_and_i_core_support::damage::reveals;
use n_and_i_fred::FredRegistry;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::Log;
use tracing::instrument::WithSubscriber;

use crate::executor::{Begun, Executor, Runtime};
use crate::registry::AnyRegistry;

type Test = (&'static str, fn(&Connector));

#[derive(Clone, Copy, Debug)]
enum Adapter {
    Redis,
    Fred,
}

/// The variants that both adapters' `ConnectError` have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Url,
    Refused,
    Unreachable,
}

/// The kind of an error, and everything that it shows.
type Outcome = Result<AnyRegistry, (Kind, String)>;

pub(crate) fn trials() -> Vec<Trial> {
    let mut trials = Vec::new();
    for adapter in [Adapter::Redis, Adapter::Fred] {
        // Only the start and the end of a connection depend on the runtime.
        let all = [parameters::TESTS, startup::TESTS, hand_off::TESTS].concat();
        let runtimes = [
            (Runtime::Tokio, &*all),
            (Runtime::Smol, startup::TESTS),
            (Runtime::AsyncStd, startup::TESTS),
        ];
        for (runtime, tests) in runtimes {
            for &(name, test) in tests {
                let name = format!("connect {name}: {adapter:?}, {runtime:?}");
                trials.push(Trial::test(name, move || {
                    let executor = Executor::start(runtime);
                    test(&Connector { adapter, executor, log: Log::default() });
                    Ok(())
                }));
            }
        }
    }
    trials
}

/// Calls one adapter's `connect` on one runtime.
struct Connector {
    adapter: Adapter,
    executor: Executor,
    /// What the calls have logged.
    log: Log,
}

impl Connector {
    fn connecting(&self, url: &str) -> impl Future<Output = Outcome> + use<> {
        connect(self.adapter, url.to_owned()).with_subscriber(self.log.clone())
    }

    fn begin(&self, url: &str) -> Begun<Outcome> {
        self.executor.begin(self.connecting(url))
    }

    /// Connects, and checks that the registry works.
    fn works(&self, url: &str) -> AnyRegistry {
        let registry = self.begin(url).wait().unwrap_or_else(|error| panic!("{url}: {error:?}"));
        self.register(&registry);
        registry
    }

    fn register(&self, registry: &AnyRegistry) {
        let registry = registry.clone();
        let registered = self.executor.run(async move {
            let config = Config::new("connect", Duration::from_secs(600)).expect("a good name");
            registry.register(Request::new(config.group(), Stamp::from_u128(1), None)).await
        });
        registered.expect("the registration must succeed");
    }

    /// Checks that `connect` fails with these words, and does not show the password `sesame`.
    fn fails(&self, url: &str, expected: Kind, words: &str) {
        let Err((kind, shown)) = self.begin(url).wait() else { panic!("{url} must be refused") };
        assert!(kind == expected && shown.contains(words), "{url}: {kind:?}: {shown}");
        assert!(!reveals(&shown, "sesame"), "{url}: {shown}");
    }
}

async fn connect(adapter: Adapter, url: String) -> Outcome {
    let shown = |error: &dyn std::error::Error| format!("{error} {error:?} {:?}", error.source());
    match adapter {
        Adapter::Redis => {
            RedisRegistry::connect(url).await.map(AnyRegistry::new).map_err(|error| {
                let kind = match error {
                    n_and_i_redis::ConnectError::Url { .. } => Kind::Url,
                    n_and_i_redis::ConnectError::Unreachable { .. } => Kind::Unreachable,
                    _ => Kind::Refused,
                };
                (kind, shown(&error))
            })
        }
        Adapter::Fred => FredRegistry::connect(url).await.map(AnyRegistry::new).map_err(|error| {
            let kind = match error {
                n_and_i_fred::ConnectError::Url { .. } => Kind::Url,
                n_and_i_fred::ConnectError::Unreachable { .. } => Kind::Unreachable,
                _ => Kind::Refused,
            };
            (kind, shown(&error))
        }),
    }
}
