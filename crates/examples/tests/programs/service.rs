//! The replicas of `rooms`, `auctions` or `wallet` and their servers, set up as in the guide.

use std::process::Command;
use std::time::Duration;

use n_and_i_test_support::{Port, RedisServer, eventually, example};
use rustix::process::Signal;

use crate::database::Database;
use crate::replica::{Replica, await_equal_shares};

pub(super) const GUIDE: &str = include_str!("../../README.md");
const PARTITIONS: usize = 31;
/// For tests that hold even if a lease expires.
pub(super) const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// For tests in which no request may fail. A lease then survives a stall of seven seconds.
pub(super) const LONG_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct Service {
    pub(super) replicas: Vec<Replica>,
    /// Replicas that were told to stop or to drain.
    pub(super) former: Vec<Replica>,
    pub(super) database: Database,
    program: &'static str,
    redis: RedisServer,
    interval: Duration,
    ports: Vec<Port>,
}

impl Service {
    /// Starts the replicas, and waits until they have equal shares.
    pub(super) fn start(program: &'static str, replicas: usize, interval: Duration) -> Self {
        Self::start_on(Database::shared(), program, replicas, interval)
    }

    pub(super) fn start_on(
        database: Database,
        program: &'static str,
        replicas: usize,
        interval: Duration,
    ) -> Self {
        let mut service = Self::without_replicas(database, program, interval);
        (0..replicas).for_each(|_| service.add_replica());
        service.settle();
        service
    }

    /// Sets up only the servers.
    pub(super) fn without_replicas(
        database: Database,
        program: &'static str,
        interval: Duration,
    ) -> Self {
        Self {
            replicas: Vec::new(),
            former: Vec::new(),
            database: database.with_tables_of(GUIDE),
            program,
            redis: RedisServer::start(),
            interval,
            ports: Vec::new(),
        }
    }

    /// Starts a replica, and waits until its health endpoint answers.
    pub(super) fn add_replica(&mut self) {
        self.replicas.push(Replica::start(&mut self.command(), &mut self.ports));
    }

    /// Returns the command for a replica, without an address.
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(example(self.program));
        command.env("REDIS_URL", self.redis.url());
        command.env("POSTGRES_URL", self.database.url());
        command.env("INTERVAL_SECONDS", self.interval.as_secs().to_string());
        command.env("IDLE_SECONDS", "1");
        command
    }

    /// Waits until the replicas have equal shares.
    pub(super) fn settle(&self) {
        await_equal_shares(&self.replicas, PARTITIONS);
    }

    /// Stops all replicas, and waits until they and the former ones have ended.
    pub(super) fn stop(&mut self) {
        self.replicas.iter().for_each(|replica| replica.process.signal(Signal::TERM));
        for replica in self.replicas.iter_mut().chain(&mut self.former) {
            replica.process.end();
        }
    }

    /// Asserts that each replica has exited with success. Call it after [`stop`](Self::stop).
    pub(super) fn assert_graceful_exits(&mut self) {
        for replica in self.replicas.iter_mut().chain(&mut self.former) {
            assert!(replica.process.end().success(), "{} leaves in order", replica.address);
        }
    }

    /// Sends the oldest replica `SIGKILL` or `SIGSTOP` in the middle of a save, and returns it.
    ///
    /// A trigger on `table` holds all saves back until the signal is sent. They then commit, and
    /// the replica never hears of it, or only after its lease has ended.
    pub(super) fn interrupt_a_save(&mut self, table: &str, signal: Signal) -> Replica {
        self.hold_saves(table);
        let replica = self.replicas.remove(0);
        self.await_a_save(&replica);
        replica.process.signal(signal);
        self.release_saves();
        replica
    }

    /// Makes each write to `table` wait, until [`release_saves`](Self::release_saves).
    ///
    /// The trigger ignores the statement timeout, so that a held write survives a stall of the
    /// test.
    pub(super) fn hold_saves(&self, table: &str) {
        self.sql(&format!(
            "CREATE TABLE IF NOT EXISTS hold ();
            INSERT INTO hold DEFAULT VALUES;
            CREATE OR REPLACE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                LOOP
                    BEGIN
                        WHILE EXISTS (SELECT FROM hold) LOOP PERFORM pg_sleep(0.1); END LOOP;
                        RETURN NULL;
                    EXCEPTION WHEN query_canceled THEN NULL;
                    END;
                END LOOP;
            END $$;
            DROP TRIGGER IF EXISTS wait ON {table};
            CREATE TRIGGER wait BEFORE INSERT ON {table} EXECUTE FUNCTION wait()"
        ));
    }

    pub(super) fn release_saves(&self) {
        self.sql("DELETE FROM hold");
    }

    /// Waits until a save of this replica is held back.
    pub(super) fn await_a_save(&self, replica: &Replica) {
        let held = "SELECT application_name FROM pg_stat_activity
            WHERE datname = current_database() AND wait_event = 'PgSleep'";
        let is_saving = || self.sql(held).lines().any(|name| name == replica.address);
        eventually("the replica saves", || is_saving().then_some(()));
    }

    /// Runs a statement, and returns its rows.
    pub(super) fn sql(&self, sql: &str) -> String {
        self.database.sql(sql)
    }
}
