//! A worker's connection to the database. In storms, its calls are slow, hang and fail.

use std::future::pending;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_lite::future::or;
use n_and_i::{BoxError, Save, SaveError, Storage};

use super::checker::Log;
use super::database::{SharedDatabase, Write};
use crate::tests::task::Worker;

/// The longest way to or from a healthy database.
const LATENCY: Duration = Duration::from_millis(40);
/// The longest delay of a call, and the longest outage. It is long enough for a lease to expire and
/// for another worker to take over.
const LONGEST_DELAY: Duration = Duration::from_secs(40);
/// How often a save checks whether it has landed, once its usual delay has passed.
const POLL: Duration = Duration::from_millis(500);

pub(super) struct Connection {
    pub(super) worker: Arc<Worker>,
    pub(super) database: SharedDatabase,
    /// The storage timeout of the worker's `KeyedState`.
    pub(super) timeout: Duration,
    /// Whether `load_many` returns any keys.
    pub(super) shares_loads: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    /// The call fails, and says that it has had no effect.
    Refused,
    /// The call never arrives, and never returns.
    Swallowed,
    SlowRequest,
    SlowReply,
    /// The call has its effect, and then fails.
    LostReply,
    /// The call fails at once. A save still lands, after the next load.
    Reset,
    /// A save lands after the next load, and is then confirmed.
    Overtaken,
}

impl Connection {
    fn draw_fault(&self) -> Option<Fault> {
        let worker = &self.worker;
        let mut database = self.database.lock();
        let now = worker.time.true_time();
        if worker.chance_in_storm(database.outage_rate) {
            database.away_until = now + worker.up_to(LONGEST_DELAY);
            worker.ledger.lock().count("database outages", 1);
        }
        let choices: &[_] = if now < database.away_until {
            worker.disturb(database.away_until.saturating_sub(now) + self.timeout);
            &[Fault::Refused, Fault::Swallowed]
        } else if worker.chance_in_storm(database.fault_rate) {
            worker.disturb(self.timeout);
            &[
                Fault::Refused,
                Fault::Swallowed,
                Fault::SlowRequest,
                Fault::SlowReply,
                Fault::LostReply,
                Fault::Reset,
                Fault::Overtaken,
                Fault::Overtaken,
            ]
        } else {
            return None;
        };
        Some(worker.random().pick(choices))
    }

    fn delay(&self, is_slow: bool) -> Duration {
        if !is_slow {
            return self.worker.up_to(LATENCY);
        }
        let longest = self.worker.random().pick(&[self.timeout, LONGEST_DELAY]);
        self.worker.up_to(longest)
    }

    /// Loads these keys in one call, and returns each with its value and its version.
    async fn query(&self, keys: &[u8]) -> Result<Vec<(u8, Log, u64)>, BoxError> {
        let worker = &self.worker;
        let fault = self.draw_fault();
        worker.time.sleep(self.delay(fault == Some(Fault::SlowRequest))).await;
        match fault {
            Some(Fault::Swallowed) => return pending().await,
            Some(Fault::Refused | Fault::Reset | Fault::LostReply) => {
                return Err("the database is away".into());
            }
            _ => {}
        }
        let mut rows = Vec::new();
        for &key in keys {
            let (log, version) =
                self.database.lock().read(key, worker.owner, &mut worker.ledger.lock());
            worker.note(format_args!("loads key {key} at version {version}, fault {fault:?}"));
            rows.push((key, log, version));
        }
        worker.time.sleep(self.delay(fault == Some(Fault::SlowReply))).await;
        for &(key, _, version) in &rows {
            let now = worker.time.true_time();
            let is_overtaken = self.database.lock().row(key).tell(worker.owner, version, now);
            worker.ledger.lock().count("reloads that a save overtakes", is_overtaken.into());
        }
        Ok(rows)
    }

    async fn write(&self, save: Save<'_, Self>) -> Result<u64, SaveError> {
        let worker = &self.worker;
        let key = *save.key;
        let fault = self.draw_fault();
        let added = save.value.get(save.previous.len()..);
        worker.note(format_args!("saves {added:?} to key {key} from {}, {fault:?}", save.from));
        match fault {
            Some(Fault::Swallowed) => return pending().await,
            Some(Fault::Refused) => {
                worker.time.sleep(self.delay(false)).await;
                return Err(SaveError::Rejected("the database is away".into()));
            }
            _ => {}
        }

        let follows_load = matches!(fault, Some(Fault::Reset | Fault::Overtaken));
        let delay = self.delay(fault == Some(Fault::SlowRequest));
        let sent_at = worker.time.true_time();
        let reply = Arc::new(OnceLock::new());
        self.database.lock().send(Write {
            sender: worker.owner,
            key,
            value: save.value.clone(),
            previous: save.previous.clone(),
            from: *save.from,
            sent_at,
            lands_at: sent_at + if follows_load { LONGEST_DELAY } else { delay },
            follows_load,
            reply: Arc::downgrade(&reply),
        });
        // Sleep 1 % longer than the delay. The worker's clock may run fast, and the save lands by
        // true time.
        worker.time.sleep(delay.mul_f64(1.01)).await;
        if fault == Some(Fault::Reset) {
            return Err(SaveError::Unknown("the connection is reset".into()));
        }
        while reply.get().is_none() {
            worker.time.sleep(POLL).await;
        }
        if fault == Some(Fault::SlowReply) || worker.random().chance(0.5) {
            worker.time.sleep(self.delay(fault == Some(Fault::SlowReply))).await;
        }
        if fault == Some(Fault::LostReply) {
            return Err(SaveError::Unknown("the reply is lost".into()));
        }
        let version = reply.get().copied().flatten().ok_or(SaveError::Conflict)?;
        self.database.lock().row(key).tell(worker.owner, version, worker.time.true_time());
        Ok(version)
    }

    /// Runs beside a call, and never returns. A call that outlives its timeout was left running,
    /// and its key's further calls may fail until it ends.
    async fn disturb_while_left_running<T>(&self) -> T {
        let worker = &self.worker;
        worker.time.sleep(self.timeout + POLL).await;
        worker.ledger.lock().count("calls that are left running", 1);
        loop {
            worker.disturb(POLL);
            worker.time.sleep(POLL).await;
        }
    }
}

impl Storage for Connection {
    type Key = u8;
    type Value = Log;
    type Version = u64;

    async fn load(&self, &key: &u8) -> Result<(Log, u64), BoxError> {
        let (_, log, version) =
            or(self.query(&[key]), self.disturb_while_left_running()).await?.remove(0);
        Ok((log, version))
    }

    /// Leaves some keys out, and returns the others in reverse order.
    async fn load_many(&self, keys: &[u8]) -> Result<Vec<(u8, Log, u64)>, BoxError> {
        if !self.shares_loads {
            return Ok(Vec::new());
        }
        self.worker.ledger.lock().count("calls of `load_many`", 1);
        let is_kept = |_: &u8| self.worker.random().chance(0.9);
        let keys: Vec<_> = keys.iter().copied().rev().filter(is_kept).collect();
        or(self.query(&keys), self.disturb_while_left_running()).await
    }

    async fn save(&self, save: Save<'_, Self>) -> Result<u64, SaveError> {
        or(self.write(save), self.disturb_while_left_running()).await
    }

    /// Returns a weight that both rises and falls as the log grows, to exercise the capacity limit.
    fn weight(&self, log: &Log) -> usize {
        1 + log.len() % 3
    }
}
