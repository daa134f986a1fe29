//! The replicas of the example and their servers, set up as in the guide.

use std::process::{Command, Stdio};
use std::time::Duration;

use n_and_i_test_support::{Port, PostgresServer, RedisServer, example};

use crate::create_database;
use crate::replica::{Replica, await_equal_shares};

const GUIDE: &str = include_str!("../../../../../docs/guides/example-services.md");
const PARTITIONS: usize = 31;

pub(super) struct Service {
    pub(super) replicas: Vec<Replica>,
    /// Replicas that were told to stop or to drain.
    pub(super) former: Vec<Replica>,
    pub(super) postgres: PostgresServer,
    redis: RedisServer,
    database: String,
    interval: Duration,
    ports: Vec<Port>,
}

impl Service {
    /// Starts the replicas, and waits until they have equal shares.
    pub(super) fn start(replicas: usize, interval: Duration) -> Self {
        let postgres = PostgresServer::start();
        let mut service = Self {
            replicas: Vec::new(),
            former: Vec::new(),
            database: create_database(&postgres, GUIDE),
            postgres,
            redis: RedisServer::start(),
            interval,
            ports: Vec::new(),
        };
        (0..replicas).for_each(|_| service.add_replica());
        service.settle();
        service
    }

    /// Starts a replica, and waits until its health endpoint answers.
    pub(super) fn add_replica(&mut self) {
        let mut command = Command::new(example("rooms"));
        command.env("REDIS_URL", self.redis.url());
        command.env("POSTGRES_URL", self.postgres.url(&self.database));
        command.env("INTERVAL_SECONDS", self.interval.as_secs().to_string());
        self.replicas.push(Replica::start(command.env("IDLE_SECONDS", "1"), &mut self.ports));
    }

    /// Waits until the replicas have equal shares.
    pub(super) fn settle(&self) {
        await_equal_shares(&self.replicas, PARTITIONS);
    }

    /// Returns whether any replica has logged this.
    pub(super) fn says(&self, text: &str) -> bool {
        self.replicas.iter().chain(&self.former).any(|replica| replica.process.says(text))
    }

    /// Runs a statement, and returns its rows.
    pub(super) fn sql(&self, sql: &str) -> String {
        let mut psql = self.postgres.client("psql", &self.database);
        let output = psql.args(["-Atc", sql]).stdout(Stdio::piped()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}
