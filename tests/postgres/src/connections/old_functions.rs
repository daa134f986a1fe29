//! A restore brings the functions of an older release back under a running worker.

use std::time::Duration;

use n_and_i::partitions::{Answer, Request, Says};
use n_and_i::{Config, LeaseStore as _, WorkerId};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_test_support::Log;
use sqlx::PgPool;
use tokio::time::{Instant, sleep, timeout};

use super::{BEFORE_GENERAL_TIMEOUT, Client, proxied_pool_of};
use crate::schemas::{REVISION_1, REVISION_7};
use crate::upgrade::{DISK_FREED, DISK_FULL, GRANTS, WARNING};
use crate::{Database, ask, execute};

const INTERVAL: Duration = Duration::from_secs(1);

async fn restore(pool: &PgPool, schema: &str) {
    execute(pool, &format!("DROP SCHEMA n_and_i CASCADE; {schema}")).await;
}

async fn has_current_functions(pool: &PgPool) -> bool {
    let source = ask(pool, "SELECT prosrc FROM pg_proc WHERE proname = 'lease_1'").await;
    PostgresRegistry::SCHEMA.contains(&source)
}

impl Client {
    /// Sends the request that reveals the restore, and the one that finds the old functions.
    async fn notice_restore(&mut self) {
        for _ in 0..2 {
            self.renew().await.unwrap();
        }
    }

    async fn renew_until_upgraded(&mut self, admin: &PgPool) {
        let deadline = Instant::now() + Duration::from_mins(1);
        while !has_current_functions(admin).await {
            assert!(Instant::now() < deadline, "the worker must upgrade the functions");
            sleep(self.interval / 4).await;
            // A request can fail on a busy machine, or wait in vain for the upgrade's locks.
            _ = self.renew().await;
        }
    }
}

#[tokio::test]
async fn old_functions_that_a_restore_brings_back_are_upgraded_again() {
    let (_database, _proxy, pool) = proxied_pool_of(1);
    let mut client = Client::connect(&pool).await;
    // Revision 1 lacks a function that the request calls. Revision 7 answers the request.
    for schema in [REVISION_1, REVISION_7] {
        for has_forgotten_era in [false, true] {
            restore(&pool, schema).await;
            // That happens in a long outage.
            if has_forgotten_era {
                client.request.era = None;
                client.request.elapsed = Some((1, client.interval * 10));
            }
            client.notice_restore().await;
            assert!(has_current_functions(&pool).await);
            client.renew().await.unwrap();
        }
    }
}

#[tokio::test]
async fn data_loss_without_old_functions_costs_no_further_request() {
    let (database, proxy, pool) = proxied_pool_of(1);
    let mut client = Client::connect(&pool).await;
    execute(&database.pool(1), "DELETE FROM n_and_i.groups_1").await;
    let before = proxy.requests();
    client.notice_restore().await;
    client.renew().await.unwrap();
    assert_eq!(proxy.requests() - before, 3);
}

#[tokio::test]
async fn a_failed_upgrade_is_not_repeated_within_an_interval() {
    let database = Database::new();
    let pool = database.pool(1);
    let mut client = Client::connect(&pool).await;
    restore(&pool, &format!("{REVISION_7}; {DISK_FULL}")).await;
    client.notice_restore().await;
    execute(&pool, DISK_FREED).await;
    client.notice_restore().await;
    assert!(!has_current_functions(&pool).await);
}

#[tokio::test]
async fn a_slow_upgrade_after_a_restore_does_not_hold_up_the_answer() {
    let database = Database::new();
    let pool = database.pool(1);
    let mut client = Client::with_interval(&pool, INTERVAL).await;
    let slow_ddl = "CREATE FUNCTION stall() RETURNS event_trigger LANGUAGE plpgsql
            AS 'BEGIN PERFORM pg_sleep(60); END';
        CREATE EVENT TRIGGER stall ON ddl_command_start EXECUTE FUNCTION stall()";
    restore(&pool, &format!("{REVISION_7}; {slow_ddl}")).await;
    timeout(BEFORE_GENERAL_TIMEOUT, client.notice_restore()).await.unwrap();
    timeout(BEFORE_GENERAL_TIMEOUT, client.renew()).await.unwrap().unwrap();
    database.end_sessions().await;
}

#[tokio::test]
async fn the_upgrade_finishes_on_a_link_that_is_slower_than_the_worker_waits_for_it() {
    let (database, proxy, pool) = proxied_pool_of(1);
    let admin = database.pool(1);
    let mut client = Client::with_interval(&pool, INTERVAL).await;
    restore(&admin, REVISION_7).await;
    proxy.delay_postgres_answers(INTERVAL * 2 / 5);
    client.renew_until_upgraded(&admin).await;
}

#[tokio::test]
async fn a_user_without_ddl_rights_is_warned_once_and_keeps_renewing() {
    let database = Database::new();
    let admin = database.pool(1);
    execute(&admin, &format!("{}; {GRANTS}", PostgresRegistry::SCHEMA)).await;
    let mut client = Client::connect(&database.user().await.1).await;
    restore(&admin, &format!("{REVISION_7}; {GRANTS}")).await;
    let log = Log::default();
    let _logging = tracing::subscriber::set_default(log.clone());
    client.notice_restore().await;
    client.notice_restore().await;
    assert_eq!(log.count(WARNING), 1);
    assert_eq!(log.find(WARNING).unwrap().fields["installed"], "7");
}

/// Revision 7 takes half an interval without a request for an outage, which suspends evictions.
#[tokio::test]
async fn a_slow_worker_evicts_dead_workers_after_a_restore_even_if_the_first_upgrade_fails() {
    let database = Database::new();
    let pool = database.pool(1);
    let mut client = Client::with_interval(&pool, INTERVAL).await;
    restore(&pool, &format!("{REVISION_7}; {DISK_FULL}")).await;
    client.notice_restore().await;
    assert_eq!(members_after_a_silence(&client.registry, &pool, "before").await, 2);

    execute(&pool, DISK_FREED).await;
    client.renew_until_upgraded(&pool).await;
    assert_eq!(members_after_a_silence(&client.registry, &pool, "after").await, 1);
}

/// Starts a group whose only worker crashes. Returns the number of members that another worker is
/// told, whose request comes after a silence of 0.7 intervals and proves that the lease has expired.
async fn members_after_a_silence(registry: &PostgresRegistry, admin: &PgPool, name: &str) -> u32 {
    let config = Config::new(name, 1_000 * INTERVAL).unwrap().with_partitions(5).unwrap();
    let send = async |request: &mut Request| {
        request.number += 1;
        registry.execute(config.group(), request.clone()).await.unwrap()
    };
    let mut crashed = Request::new(WorkerId::from_u128(1), Says::Stays);
    let Answer::NewEra { era, .. } = send(&mut crashed).await else { panic!("no era") };
    crashed.era = Some(era);
    let Answer::Renewed(last) = send(&mut crashed).await else { panic!("no renewal") };

    let backdate = format!(
        "UPDATE n_and_i.groups_1 SET asked = asked - 700000000, generation = generation - 700
        WHERE name = '{{{name}}}'"
    );
    execute(admin, &backdate).await;
    let mut survivor = Request::new(WorkerId::from_u128(2), Says::Stays);
    survivor.era = Some(era);
    survivor.over = last.number;
    let Answer::Renewed(renewed) = send(&mut survivor).await else { panic!("no renewal") };
    renewed.members
}
