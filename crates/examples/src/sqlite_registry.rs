//! A custom [`LeaseStore`] in an `SQLite` file, for processes on one host.
//!
//! Any database with transactions will do.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use n_and_i::partitions::{Answer, InvalidTable, Notes, Request, Table, ViewReply, ViewRequest};
use n_and_i::{BoxError, Group, LeaseStore, RegistrationError, ServerTime};
use rusqlite::{Connection, ErrorCode, OptionalExtension, TransactionBehavior};

/// How long a request waits for the file's lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The id by which the lease table detects that the server may have lost writes. It can be constant
/// here, because `SQLite` loses commits only in a power failure, which also stops all workers. A
/// store with replicas needs an id that changes with each failover.
const SERVER_ID: Option<u128> = Some(0);

/// Stores lease tables in a file, and uses the system clock. Clones share a connection.
#[derive(Clone, Debug)]
pub struct SqliteRegistry {
    connection: Arc<Mutex<Connection>>,
}

impl SqliteRegistry {
    /// Opens or creates the database.
    ///
    /// # Errors
    /// If the file cannot be opened or is not an `SQLite` database.
    pub fn open(file: impl AsRef<Path>) -> rusqlite::Result<Self> {
        let connection = Connection::open(file)?;
        connection.busy_timeout(LOCK_TIMEOUT)?;
        // WAL mode avoids an fsync per commit. The switch to WAL mode ignores the busy timeout, so
        // retry it here while the database is busy.
        let began = Instant::now();
        while let Err(error) = connection.pragma_update(None, "journal_mode", "WAL") {
            let is_busy = error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy);
            if !is_busy || began.elapsed() > 10 * LOCK_TIMEOUT {
                return Err(error);
            }
            thread::sleep(Duration::from_millis(10));
        }
        connection.pragma_update(None, "synchronous", "NORMAL")?;
        connection.execute_batch(
            "CREATE TABLE IF NOT EXISTS leases (tag TEXT PRIMARY KEY, leases TEXT NOT NULL);
             CREATE TABLE IF NOT EXISTS notes (tag TEXT PRIMARY KEY, notes TEXT NOT NULL)",
        )?;
        Ok(Self { connection: Arc::new(Mutex::new(connection)) })
    }

    /// Runs one transaction on the thread pool, because `SQLite` blocks. A cancelled request may
    /// still commit later, which is safe because the table rejects stale requests.
    async fn transact<T: Send + 'static>(
        &self,
        behavior: TransactionBehavior,
        run: impl FnOnce(&Connection) -> Result<T, BoxError> + Send + 'static,
    ) -> Result<T, RegistrationError> {
        let connection = Arc::clone(&self.connection);
        smol::unblock(move || {
            let mut connection = connection.lock().unwrap_or_else(PoisonError::into_inner);
            let transaction =
                connection.transaction_with_behavior(behavior).map_err(not_executed)?;
            let result = run(&transaction).map_err(not_executed)?;
            // A failed commit may still have been applied.
            transaction.commit().map_err(|error| RegistrationError::Unknown(error.into()))?;
            Ok(result)
        })
        .await
    }
}

impl LeaseStore for SqliteRegistry {
    const KIND: &'static str = "sqlite";

    async fn execute(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        let tag = group.tag().to_owned();
        let terms = group.terms().into();
        self.transact(TransactionBehavior::Immediate, move |database| {
            let (mut table, mut notes) = load(database, &tag)?;
            // Read the clock under the lock, so that requests execute in timestamp order.
            let mut answer = Table::answer(&mut table, terms, &request, now(), SERVER_ID);
            notes.annotate(table.as_ref(), request.worker, &mut answer);
            let row = (tag, table.map(|table| table.to_string()));
            database.execute("INSERT OR REPLACE INTO leases VALUES (?1, ?2)", row)?;
            Ok(answer)
        })
        .await
    }

    // Workers publish their addresses and loads in the table `notes`. A store that needs neither
    // lookups, drains nor load balancing can do without it, and return `NoView` here.
    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        let tag = group.tag().to_owned();
        let is_write = request.is_write();
        let behavior =
            if is_write { TransactionBehavior::Immediate } else { TransactionBehavior::Deferred };
        self.transact(behavior, move |database| {
            let (table, mut notes) = load(database, &tag)?;
            let reply = notes.answer(table.as_ref(), &request, now());
            if is_write {
                let row = (tag, notes.to_string());
                database.execute("INSERT OR REPLACE INTO notes VALUES (?1, ?2)", row)?;
            }
            Ok(reply)
        })
        .await
    }
}

/// Loads a group's lease table and notes. Corrupt data is treated as lost data: the workers then
/// reclaim their partitions and publish their notes again.
fn load(database: &Connection, tag: &str) -> Result<(Option<Table>, Notes), BoxError> {
    let select = |sql| database.query_row(sql, [tag], |row| row.get::<_, String>(0)).optional();
    let table = match select("SELECT leases FROM leases WHERE tag = ?1")?.map(|text| text.parse()) {
        None | Some(Err(InvalidTable::Damaged { .. })) => None,
        Some(table) => Some(table?),
    };
    let notes = select("SELECT notes FROM notes WHERE tag = ?1")?;
    Ok((table, notes.and_then(|text| text.parse().ok()).unwrap_or_default()))
}

fn now() -> ServerTime {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    ServerTime::from_micros(u64::try_from(now.as_micros()).unwrap_or(u64::MAX))
}

/// Wraps an error from before the commit, after which the transaction rolls back.
fn not_executed(error: impl Into<BoxError>) -> RegistrationError {
    RegistrationError::NotExecuted(error.into())
}
