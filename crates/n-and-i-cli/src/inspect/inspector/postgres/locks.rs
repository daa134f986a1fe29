//! Finds sessions that keep the lease tables or a group's rows locked.
//!
//! Every request of a worker holds locks for a moment, so a lock is a problem only if it is held
//! for long. PostgreSQL shows every lock to every user, but hides the age of other users'
//! transactions. This module therefore polls the locks, and measures how long they last.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use n_and_i::Group;
use sqlx::{Error, PgConnection, Row};
use tokio::time::{Instant, sleep};

use super::{fetch_all, literal};
use crate::inspect::finding::Finding;

/// How long a lock must be held before it is reported. This is twice the time after which a worker
/// gives up waiting for a lock.
const LONGEST_HOLD: Duration = Duration::from_secs(2);
const POLL_PERIOD: Duration = Duration::from_millis(50);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lock {
    pid: i32,
    transaction: String,
    blocks_reads: bool,
    blocks_all_groups: bool,
}

/// The locks that have outlasted [`LONGEST_HOLD`].
#[derive(Debug, Default)]
pub(super) struct Locks(BTreeSet<Lock>);

impl Locks {
    /// Polls the locks that block `group`, and keeps those that are still held after
    /// [`LONGEST_HOLD`]. Ignores the locks of the processes in `explained`, which another finding
    /// already reports.
    ///
    /// Does not wait again for a lock that the previous call has found to be lasting. Otherwise
    /// `--list` would wait for the same lock once for each group.
    pub(super) async fn watch(
        &mut self,
        connection: &mut PgConnection,
        group: &Group,
        explained: &[i32],
    ) -> Result<(), Error> {
        let Blockers { locks: mut lasting, is_exact } = blockers(connection, group).await?;
        lasting.retain(|lock| !explained.contains(&lock.pid));
        let end = Instant::now() + LONGEST_HOLD;
        if !is_exact {
            // These locks may be on the rows of other groups, and the previous call may have been
            // for one of those groups. So do not reuse its result.
            self.0.clear();
        }
        while !lasting.is_subset(&self.0) && Instant::now() < end {
            sleep(POLL_PERIOD).await;
            let held = blockers(connection, group).await?.locks;
            lasting.retain(|lock| held.contains(lock));
        }
        self.0 = lasting;
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn block_reads(&self) -> bool {
        self.0.iter().any(|lock| lock.blocks_reads)
    }

    /// Returns one finding for each process.
    pub(super) fn findings(&self) -> impl Iterator<Item = Finding> {
        let pids: BTreeSet<_> = self.0.iter().map(|lock| lock.pid).collect();
        pids.into_iter().map(|pid| {
            Finding::new(
                format!("process {pid} keeps a lock on the lease tables: workers that need the locked rows cannot renew"),
                format!("end its transaction, or roll it back with SELECT pg_terminate_backend({pid})"),
            )
        })
    }
}

/// The locks that block a group at one moment.
struct Blockers {
    locks: BTreeSet<Lock>,
    /// If false, `locks` may include locks on the rows of other groups.
    is_exact: bool,
}

async fn blockers(connection: &mut PgConnection, group: &Group) -> Result<Blockers, Error> {
    let mut held = current(connection).await?;
    let mut is_exact = true;
    if held.keys().any(|lock| lock.blocks_all_groups) {
        // A whole table is blocked. Do not ask which rows are locked, because that query would have
        // to wait for the table too.
        held.retain(|lock, _| lock.blocks_all_groups);
    } else if !held.is_empty() {
        // Match the transaction ids on the group's locked rows with those of the sessions. A row's
        // id matches no session if the lock is shared, or if it was taken in a savepoint that has
        // since been released. Any of the sessions may then hold the lock, so keep them all.
        let is_known = |id: &String| held.values().any(|ids| ids.contains(id));
        match row_lockers(connection, group).await?.filter(|lockers| lockers.iter().all(is_known)) {
            Some(lockers) => held.retain(|_, ids| ids.iter().any(|id| lockers.contains(id))),
            None => is_exact = false,
        }
    }
    Ok(Blockers { locks: held.into_keys().collect(), is_exact })
}

/// Returns the locks of all groups, each with the transaction ids of its session.
async fn current(connection: &mut PgConnection) -> Result<BTreeMap<Lock, Vec<String>>, Error> {
    let rows = fetch_all(connection, include_str!("locks.sql")).await?;
    let locks = rows.iter().map(|row| {
        let lock = Lock {
            pid: row.try_get(0)?,
            transaction: row.try_get(1)?,
            blocks_reads: row.try_get(2)?,
            blocks_all_groups: row.try_get(3)?,
        };
        Ok((lock, row.try_get(4)?))
    });
    locks.collect()
}

/// Returns the ids of the transactions that have locked rows of the group, or `None` if the server
/// refuses the query.
async fn row_lockers(
    connection: &mut PgConnection,
    group: &Group,
) -> Result<Option<Vec<String>>, Error> {
    let sql = include_str!("locked_rows.sql").replace("$name", &literal(group));
    match fetch_all(connection, &sql).await {
        Err(Error::Database(_)) => Ok(None),
        rows => rows?.iter().map(|row| row.try_get(0).map(Some)).collect(),
    }
}
