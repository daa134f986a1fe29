//! Workers on Redis or PostgreSQL whose requests the test sends one by one.

use std::time::Duration;

use n_and_i::partitions::{Answer, Note, Request, Says, ViewReply, ViewRequest};
use n_and_i::scripts::{Call, Echo, parse_lease};
use n_and_i::{Config, Group, LeaseStore, Partitions, WorkerId};
use n_and_i_core::partitions::placement;
use n_and_i_postgres::PostgresRegistry;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::RedisServer;
use sqlx::PgPool;
use tokio::runtime::Runtime;

use crate::database::Database;

/// Runs a call of one of the workers' scripts, and returns its reply.
pub(super) fn run(server: &RedisServer, call: &Call) -> String {
    let echo = Echo::new().unwrap();
    let mut words = vec!["EVAL", call.script.text, "1", &call.key];
    words.extend(call.arguments.iter().map(String::as_str));
    words.push(echo.as_str());
    let reply: String = server.command(&words);
    echo.strip(&reply).unwrap().to_owned()
}

/// Where the group is kept.
pub(crate) enum Store {
    Redis(RedisServer),
    Postgres(Database, PostgresRegistry),
}

impl Store {
    pub(crate) fn both() -> [Self; 2] {
        [Self::Redis(RedisServer::start()), Self::postgres()]
    }

    pub(crate) fn postgres() -> Self {
        let database = Database::new();
        let registry = database.runtime.block_on(async {
            let pool = PgPool::connect(&database.url()).await.unwrap();
            PostgresRegistry::connect(&pool).await.unwrap()
        });
        Self::Postgres(database, registry)
    }

    pub(crate) fn url(&self) -> String {
        match self {
            Self::Redis(server) => server.url(),
            Self::Postgres(database, _) => database.url(),
        }
    }

    fn answer(&self, group: &Group, request: &Request) -> Answer {
        match self {
            Self::Redis(server) => parse_lease(&run(server, &Call::lease(group, request))).unwrap(),
            Self::Postgres(database, registry) => {
                database.runtime.block_on(registry.execute(group, request.clone())).unwrap()
            }
        }
    }

    pub(crate) fn lose_data(&self) {
        match self {
            Self::Redis(server) => drop(server.command::<String>(&["FLUSHALL"])),
            Self::Postgres(database, _) => {
                database.execute("TRUNCATE n_and_i.groups_1, n_and_i.workers_1");
            }
        }
    }
}

pub(crate) struct Worker<'a> {
    store: &'a Store,
    config: Config<Partitions>,
    pub(crate) request: Request,
    /// The number of the latest answer.
    pub(crate) latest: u64,
}

impl<'a> Worker<'a> {
    /// Creates a worker that knows the era. No lease expires during the test.
    pub(crate) fn new(store: &'a Store, name: &str, partitions: i32) -> Self {
        Self::at_interval(Duration::from_hours(1), store, name, partitions)
    }

    /// Creates the only worker of a new group, which owns all four partitions for hours.
    pub(crate) fn sole_owner(store: &'a Store, prefix: &str, group: &str) -> Self {
        let config = Config::of_existing_group(prefix, group, Duration::from_hours(1)).unwrap();
        let mut worker = Self::in_group(config, store, "first", 4);
        worker.request.over = 1;
        worker.ask(Says::Stays, "");
        worker
    }

    pub(crate) fn at_interval(
        interval: Duration,
        store: &'a Store,
        name: &str,
        partitions: i32,
    ) -> Self {
        Self::in_group(Config::new("x", interval).unwrap(), store, name, partitions)
    }

    pub(crate) fn in_group(config: Config, store: &'a Store, name: &str, partitions: i32) -> Self {
        let config = config.with_partitions(partitions).unwrap().with_worker_name(name).unwrap();
        let id = name.bytes().take(15).fold(1, |id, byte| id * 256 + u128::from(byte));
        let request = Request::new(WorkerId::from_u128(id), Says::Stays);
        let mut worker = Self { store, config, request, latest: 0 };
        worker.ask(Says::Stays, "");
        worker
    }

    pub(crate) fn publish(&self, address: &str) {
        let mut content = placement::Note::default();
        content.address = Some(address.to_owned());
        let note = Note::new(1, content.encode()).unwrap();
        let (group, request) =
            (self.config.group(), ViewRequest::Publish { worker: self.request.worker, note });
        let reply = match self.store {
            Store::Redis(server) => {
                let registry =
                    RedisRegistry::from_client(redis::Client::open(server.url()).unwrap());
                Runtime::new().unwrap().block_on(registry.execute_view(group, request))
            }
            Store::Postgres(database, registry) => {
                database.runtime.block_on(registry.execute_view(group, request))
            }
        };
        assert_eq!(reply.unwrap(), ViewReply::Published { note: 1 });
    }

    pub(crate) fn ask(&mut self, says: Says, returns: &str) {
        (self.request.says, self.request.returns) = (says, returns.parse().unwrap());
        match self.store.answer(self.config.group(), &self.request) {
            Answer::Renewed(renewed) => {
                (self.request.revision, self.latest) = (renewed.revision, renewed.number);
            }
            Answer::NewEra { era, number, .. } => {
                (self.request.era, self.request.revision, self.latest) = (Some(era), 0, number);
            }
            _ => {}
        }
        self.request.number += 1;
    }
}
