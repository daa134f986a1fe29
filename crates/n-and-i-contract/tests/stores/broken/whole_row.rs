//! A store that keeps a group's table and notes in one row, and always saves the whole row.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::partitions::{Answer, Notes, Request, Table, ViewReply, ViewRequest};
use n_and_i::{Group, LeaseStore, RegistrationError, Runtime, ServerTime};
use n_and_i_contract::{Breaches, Check, Contract, Report};
use n_and_i_tokio::Tokio;

type Row = (Option<Table>, Notes);

/// How the view's writes meet lease requests.
#[derive(Clone, Copy, PartialEq)]
enum Writes {
    Locked,
    Unlocked,
    /// Locked, and a request fails if it finds a write waiting, as with a compare-and-swap that has
    /// run out of retries.
    Conflicting,
}

/// How the store prepares for data loss.
#[derive(Clone, Copy, PartialEq)]
enum DataLoss {
    /// It passes a server ID.
    Detected,
    /// It has no server ID, and relies on the workers' requests.
    Undetected,
    /// It has no server ID, and drops `Request::latest`.
    DropsLatest,
    /// It creates a missing row with `Table::vacant`.
    StartsVacant,
}

#[derive(Clone)]
struct WholeRow {
    rows: Arc<Mutex<HashMap<String, Row>>>,
    /// Stands for the database's lock on the row.
    lock: Arc<tokio::sync::Mutex<()>>,
    /// The groups for which a call of the view is under way.
    views: Arc<Mutex<HashSet<String>>>,
    writes: Writes,
    data_loss: DataLoss,
    clock: Tokio,
}

impl WholeRow {
    /// Loads the row, changes it and saves it. Other requests can run between the load and the
    /// save.
    async fn update<A>(&self, group: &Group, change: impl FnOnce(&mut Row, ServerTime) -> A) -> A {
        const EPOCH_MICROS: u64 = 1_800_000_000_000_000;
        let mut row = self.rows.lock().unwrap().get(group.tag()).cloned().unwrap_or_default();
        let now = ServerTime::from_micros(EPOCH_MICROS + self.clock.now().as_nanos() / 1_000);
        let answer = change(&mut row, now);
        tokio::time::sleep(Duration::from_millis(1)).await;
        self.rows.lock().unwrap().insert(group.tag().to_owned(), row);
        answer
    }
}

impl LeaseStore for WholeRow {
    const KIND: &'static str = "whole-row";

    async fn execute(
        &self,
        group: &Group,
        mut request: Request,
    ) -> Result<Answer, RegistrationError> {
        let _locked = self.lock.lock().await;
        if self.writes == Writes::Conflicting && self.views.lock().unwrap().contains(group.tag()) {
            return Err(RegistrationError::NotExecuted("conflict".into()));
        }
        let server = match self.data_loss {
            DataLoss::Detected | DataLoss::StartsVacant => Some(0),
            DataLoss::Undetected | DataLoss::DropsLatest => None,
        };
        if self.data_loss == DataLoss::DropsLatest {
            request.latest = 0;
        }
        let answer = self.update(group, |(table, notes), now| {
            if self.data_loss == DataLoss::StartsVacant && table.is_none() {
                *table = Some(Table::vacant(group.terms().into(), &request, now, server));
            }
            let mut answer = Table::answer(table, group.terms().into(), &request, now, server);
            notes.annotate(table.as_ref(), request.worker, &mut answer);
            answer
        });
        Ok(answer.await)
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.views.lock().unwrap().insert(group.tag().to_owned());
        let takes_lock = self.writes != Writes::Unlocked;
        let _locked = if takes_lock { Some(self.lock.lock().await) } else { None };
        let answer = |(table, notes): &mut Row, now| notes.answer(table.as_ref(), &request, now);
        let reply = self.update(group, answer).await;
        self.views.lock().unwrap().remove(group.tag());
        Ok(reply)
    }
}

async fn check(writes: Writes, data_loss: DataLoss) -> Result<Report, Breaches> {
    let clock = Tokio::with_tokio_clock();
    let store = WholeRow {
        rows: Arc::default(),
        lock: Arc::default(),
        views: Arc::default(),
        writes,
        data_loss,
        clock,
    };
    Contract::new().check_partitions(Tokio::with_tokio_clock(), async || store.clone()).await
}

#[tokio::test(start_paused = true)]
async fn a_view_that_saves_the_table_without_the_lock_is_caught() {
    check(Writes::Locked, DataLoss::Detected).await.unwrap();
    let breaches =
        check(Writes::Unlocked, DataLoss::Detected).await.expect_err("it undoes requests");
    assert!(super::found_by_partitions(&breaches).contains(&Check::Concurrent), "{breaches}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_fails_requests_on_write_conflicts_passes_the_checks() {
    check(Writes::Conflicting, DataLoss::Detected).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_store_that_creates_a_missing_row_as_vacant_is_caught() {
    let breaches = check(Writes::Locked, DataLoss::StartsVacant).await.expect_err("it is broken");
    assert_eq!(super::found_by_partitions(&breaches), [Check::Claims].into(), "{breaches}");
}

#[tokio::test(start_paused = true)]
async fn a_store_without_a_server_id_must_notice_a_lost_renewal() {
    check(Writes::Locked, DataLoss::Undetected).await.unwrap();
    let breaches = check(Writes::Locked, DataLoss::DropsLatest).await.expect_err("it is broken");
    assert_eq!(super::found_by_partitions(&breaches), [Check::Eras].into(), "{breaches}");
}
