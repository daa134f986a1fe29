//! Finds sessions that keep the lease tables locked.
//!
//! Each request of a worker holds locks for a moment, so only their age tells a fault. PostgreSQL
//! shows every lock to every user, but hides the age of other users' transactions. So this module
//! times the locks itself.

use std::collections::BTreeSet;
use std::time::Duration;

use sqlx::{Error, PgConnection, Row};
use tokio::time::{Instant, sleep};

use crate::inspect::finding::Finding;

/// Twice the time after which a worker gives up waiting for a lock.
const LONGEST_HOLD: Duration = Duration::from_secs(2);
const POLL_PERIOD: Duration = Duration::from_millis(50);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Lock {
    pid: i32,
    transaction: String,
    blocks_reads: bool,
}

/// The locks that have outlasted [`LONGEST_HOLD`].
#[derive(Debug, Default)]
pub(super) struct Locks(BTreeSet<Lock>);

impl Locks {
    /// Watches the current locks until they are released or count as lasting. Ignores those of the
    /// `explained` processes.
    ///
    /// A lock that an earlier call has found needs no more watching. Otherwise `--list` would wait
    /// for it once for each group.
    pub(super) async fn watch(
        &mut self,
        connection: &mut PgConnection,
        explained: &[i32],
    ) -> Result<(), Error> {
        let mut lasting = current(connection).await?;
        lasting.retain(|lock| !explained.contains(&lock.pid));
        let end = Instant::now() + LONGEST_HOLD;
        while !lasting.is_subset(&self.0) && Instant::now() < end {
            sleep(POLL_PERIOD).await;
            let held = current(connection).await?;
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

async fn current(connection: &mut PgConnection) -> Result<BTreeSet<Lock>, Error> {
    let rows = sqlx::raw_sql(include_str!("locks.sql")).fetch_all(connection).await?;
    let locks = rows.iter().map(|row| {
        Ok(Lock {
            pid: row.try_get(0)?,
            transaction: row.try_get(1)?,
            blocks_reads: row.try_get(2)?,
        })
    });
    locks.collect()
}
