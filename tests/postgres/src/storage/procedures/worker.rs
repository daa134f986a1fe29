//! A worker that serves balances from its memory.

use std::convert::Infallible;
use std::time::Duration;

use n_and_i::{Config, KeyedState};
use n_and_i_postgres::PostgresStorage;
use n_and_i_tokio::TestRegistry;
use sqlx::PgPool;
use tokio::time;

use super::{accounts, until_ok};

/// So long that no stall ends the lease, which would empty the worker's memory.
const INTERVAL: Duration = Duration::from_mins(10);

/// The only worker of its group. Dropping this stops it.
pub(crate) struct Worker(KeyedState<PostgresStorage<i64, i64>>);

impl Worker {
    pub(crate) async fn start(pool: &PgPool) -> Self {
        let storage = accounts(pool).await;
        let config = Config::singleton("accounts", INTERVAL).unwrap();
        let peers = TestRegistry::new().discover(config).unwrap();
        let state = KeyedState::new(peers.handle(), storage);
        let served = state.clone();
        tokio::spawn(peers.run_each(async move |partition| served.serve(&partition).await));

        // Skip the time for which a new group waits.
        time::pause();
        time::sleep(3 * INTERVAL).await;
        time::resume();
        Self(state)
    }

    pub(crate) fn state(&self) -> &KeyedState<PostgresStorage<i64, i64>> {
        &self.0
    }

    pub(crate) async fn read(&self, key: i64) -> i64 {
        until_ok(async || self.0.read(&key, |balance| *balance).await).await
    }

    pub(crate) async fn write(&self, key: i64, new_balance: i64) {
        let set = |balance: &mut i64| {
            *balance = new_balance;
            Ok::<_, Infallible>(())
        };
        let Ok(()) = until_ok(async || self.0.update(&key, set).await).await;
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.handle().stop();
    }
}
