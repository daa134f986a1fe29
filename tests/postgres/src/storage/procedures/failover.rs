//! Which acknowledged writes survive a failover. `commits.rs` tests how many sessions a missing
//! standby holds.

use std::time::Duration;

use n_and_i::SaveError;
use n_and_i_postgres::PostgresStorage;
use n_and_i_test_support::PostgresServer;
use sqlx::PgPool;
use tokio::time::sleep;

use super::worker::Worker;
use super::{KEY, accounts, load, save, until_ok, update};
use crate::{comes_true, execute, pool, waiting_for};

const SYNCHRONOUS: &str = "synchronous_standby_names=*";

/// A primary and its standby, which both have the table.
struct Servers {
    primary: PostgresServer,
    standby: PostgresServer,
    pool: PgPool,
    storage: PostgresStorage<i64, i64>,
}

impl Servers {
    async fn start(settings: &[&str]) -> Self {
        let mut primary = PostgresServer::start_with(settings);
        let mut standby = primary.start_replica();
        // The standby has started before the primary, and would try again only after 5 seconds.
        standby.stop();
        standby.restart();
        let on_standby = pool(&standby.url("postgres"), 1);
        let pool = pool(&primary.url("postgres"), 1);
        // Commits wait for a standby only once the checkpointer has read the settings.
        execute(&pool, "CHECKPOINT").await;
        let storage = accounts(&pool).await;
        comes_true(&on_standby, "SELECT to_regclass('accounts') IS NOT NULL").await;
        Self { primary, standby, pool, storage }
    }

    async fn balance_after_failover(mut self) -> i64 {
        self.primary.fail_over(self.standby);
        load(&self.storage, KEY).await
    }
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn a_write_lost_in_an_asynchronous_failover_is_still_served_until_the_worker_restarts() {
    let mut servers = Servers::start(&[]).await;
    let worker = Worker::start(&servers.pool).await;
    servers.standby.stop();
    worker.write(KEY, 100).await;
    servers.primary.fail_over(servers.standby);
    assert_eq!(worker.read(KEY).await, 100);

    drop(worker);
    assert_eq!(Worker::start(&servers.pool).await.read(KEY).await, 0);
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn a_synchronous_standby_has_every_acknowledged_write() {
    // The storage turns `off` into `on`.
    let mut servers = Servers::start(&[SYNCHRONOUS, "synchronous_commit=off"]).await;
    update(&servers.storage, KEY, |balance| *balance = 100).await;
    servers.standby.stop();
    until_ok(async || match save(&servers.storage, KEY + 1, 100, None).await {
        Ok(_) => panic!("a save was acknowledged without the standby"),
        Err(SaveError::Unknown(_)) => Ok(()),
        Err(error) => Err(error),
    })
    .await;
    assert_eq!(servers.balance_after_failover().await, 100);
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn a_failover_loses_an_acknowledged_write_if_synchronous_commit_is_local() {
    let mut servers = Servers::start(&[SYNCHRONOUS, "synchronous_commit=local"]).await;
    servers.standby.stop();
    update(&servers.storage, KEY, |balance| *balance = 100).await;
    assert_eq!(servers.balance_after_failover().await, 0);
}

#[tokio::test]
#[ignore = "real fault scenario"]
async fn a_commit_that_is_cancelled_while_it_waits_is_acknowledged_and_lost() {
    let mut servers = Servers::start(&[SYNCHRONOUS]).await;
    servers.standby.stop();
    let cancel_waiting_commits = async {
        loop {
            execute(&servers.pool, &waiting_for("SyncRep", "pg_cancel_backend(pid)")).await;
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        () = update(&servers.storage, KEY, |balance| *balance = 100) => {}
        () = cancel_waiting_commits => {}
    }
    assert_eq!(servers.balance_after_failover().await, 0);
}
