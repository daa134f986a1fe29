//! The database that all workers share. Its only fence is a version check.
//!
//! A save is a message: once it is sent, it lands whatever becomes of its sender. The dangerous
//! moment to land is just after a worker has loaded the key again. Random delays rarely hit it, so
//! some saves wait for that load.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use super::Defect;
use super::checker::{Checker, Log, Violation};
use crate::random::Random;
use crate::tests::TASKS;
use crate::tests::ledger::{Ledger, Owner, SharedLedger};

/// For how long callers make no updates to a key after a late save has changed it without its new
/// owner's knowledge.
const ONLY_READS: Duration = Duration::from_secs(15);

/// The database, as all workers share it. To avoid a deadlock, lock it before the ledger.
#[derive(Clone)]
pub(in crate::tests) struct SharedDatabase(Arc<Mutex<Database>>);

impl SharedDatabase {
    pub(super) fn new(mut random: Random, defect: Option<Defect>) -> Self {
        Self(Arc::new(Mutex::new(Database {
            defect,
            fault_rate: random.pick(&[0.0, 0.05, 0.2, 0.4]),
            outage_rate: random.pick(&[0.0, 0.0, 0.01]),
            update_share: random.pick(&[0.15, 0.5, 0.8]),
            away_until: Duration::ZERO,
            rows: Default::default(),
            in_flight: Vec::new(),
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Database> {
        self.0.lock().unwrap()
    }

    /// Lands the saves that are due.
    pub(in crate::tests) fn advance(&self, ledger: &SharedLedger) {
        self.lock().advance(&mut ledger.lock());
    }
}

pub(super) struct Database {
    pub(super) defect: Option<Defect>,
    /// The probability that a call goes wrong in a storm.
    pub(super) fault_rate: f64,
    /// The probability that an outage begins with a call in a storm.
    pub(super) outage_rate: f64,
    /// The share of the calls that are updates.
    update_share: f64,
    pub(super) away_until: Duration,
    rows: [Row; TASKS as usize],
    in_flight: Vec<Write>,
}

#[derive(Default)]
pub(super) struct Row {
    /// Checks the key's history, and holds its stored value.
    pub(super) checker: Checker,
    pub(super) version: u64,
    /// The highest version that a load or a save has returned to each worker, and when it first did.
    known: BTreeMap<(usize, usize), (u64, Duration)>,
    /// Who read the row last, and when.
    last_load: Option<(Owner, Duration)>,
    /// Callers make no updates until then.
    only_read_until: Duration,
    /// How many saves were refused because of a version that their worker could not know.
    pub(super) surprises: u64,
    /// The latest save that was stored while its sender still waited for it.
    pub(super) confirmed: Log,
}

/// A save on its way to the database.
pub(super) struct Write {
    pub(super) sender: Owner,
    pub(super) key: u8,
    pub(super) value: Log,
    pub(super) previous: Log,
    pub(super) from: u64,
    pub(super) sent_at: Duration,
    pub(super) lands_at: Duration,
    /// Whether the next load of the key makes the save land at once.
    pub(super) follows_load: bool,
    /// Receives the new version, or `None` for a conflict. It is gone once the sender stops
    /// waiting.
    pub(super) reply: Weak<OnceLock<Option<u64>>>,
}

impl Row {
    /// Records that a call returns `version` to `owner`. Returns whether that worker already knows a
    /// higher version.
    pub(super) fn tell(&mut self, owner: Owner, version: u64, now: Duration) -> bool {
        let known = self.known.entry((owner.pod, owner.worker)).or_insert((version, now));
        if version > known.0 {
            *known = (version, now);
        }
        version < known.0
    }

    /// Returns the worker that has read the row last, if it did so while `write` was under way.
    fn loader_during(&self, write: &Write) -> Option<Owner> {
        let (loader, at) = self.last_load?;
        if at > write.sent_at { Some(loader) } else { None }
    }

    /// Returns whether `owner` had learned the row's current version before `time`.
    fn was_known_to(&self, owner: Owner, time: Duration) -> bool {
        let known = self.known.get(&(owner.pod, owner.worker));
        known.is_some_and(|&(version, since)| version == self.version && since < time)
    }
}

impl Database {
    pub(super) fn row(&mut self, key: u8) -> &mut Row {
        &mut self.rows[usize::from(key)]
    }

    pub(super) fn update_share(&mut self, key: u8, now: Duration) -> f64 {
        if self.must_stay_outdated(key, now) { 0.0 } else { self.update_share }
    }

    /// Returns whether callers must neither update nor unload the key. Either would repair its
    /// outdated value before a read can show it.
    pub(super) fn must_stay_outdated(&mut self, key: u8, now: Duration) -> bool {
        now < self.row(key).only_read_until
    }

    /// Returns whether a save of `key` is under way from another worker than `owner`.
    pub(super) fn is_contested(&self, key: u8, owner: Owner) -> bool {
        self.in_flight.iter().any(|write| write.key == key && write.sender != owner)
    }

    pub(super) fn read(&mut self, key: u8, reader: Owner, ledger: &mut Ledger) -> (Log, u64) {
        let now = ledger.history.now();
        for write in &mut self.in_flight {
            if write.key == key && write.follows_load {
                write.lands_at = now;
            }
        }
        let row = self.row(key);
        row.last_load = Some((reader, now));
        ledger.count("loads of unchanged keys", row.was_known_to(reader, now).into());
        (row.checker.stored().clone(), row.version)
    }

    pub(super) fn send(&mut self, write: Write) {
        self.in_flight.push(write);
    }

    fn advance(&mut self, ledger: &mut Ledger) {
        let now = ledger.history.now();
        let due: Vec<_> = self.in_flight.extract_if(.., |write| write.lands_at <= now).collect();
        for write in due {
            let reply = write.reply.upgrade();
            let version = self.land(write, ledger);
            if let Some(reply) = reply {
                reply.set(version).expect("a save lands once");
            }
        }
    }

    /// Returns the new version, or `None` for a conflict.
    fn land(&mut self, write: Write, ledger: &mut Ledger) -> Option<u64> {
        let checks_version = self.defect != Some(Defect::NoVersionCheck);
        let row = self.row(write.key);
        if checks_version && write.from != row.version {
            let is_awaited = write.reply.strong_count() > 0;
            ledger.count(if is_awaited { "conflicts" } else { "fenced late saves" }, 1);
            // A reload may have returned the version while the save was already under way.
            row.surprises += u64::from(!row.was_known_to(write.sender, write.sent_at));
            return None;
        }
        if checks_version && write.previous != *row.checker.stored() {
            ledger.fail(&format!("key {}: `previous` is not the stored value", write.key));
        }
        count_landing(&write, row, ledger);
        // The new owner now has an outdated value in memory, which its next update would repair.
        // Keep it that way until the sender has thawed and answered, so that a read can tell if
        // that answer was wrong.
        if row.loader_during(&write).is_some_and(|loader| loader != write.sender) {
            let thaws_at = ledger.history.pods[write.sender.pod].stalled_until;
            row.only_read_until = thaws_at.max(ledger.history.now()) + ONLY_READS;
        }
        if write.reply.strong_count() > 0 {
            row.confirmed.clone_from(&write.value);
        }
        row.version += 1;
        report(write.key, row.checker.store(write.value), ledger);
        Some(row.version)
    }
}

pub(super) fn report(key: u8, verdict: Result<(), Violation>, ledger: &mut Ledger) {
    if let Err(violation) = verdict {
        ledger.fail(&format!("key {key}: {violation}"));
    }
}

/// Counts the circumstances under which a save has passed the version check.
fn count_landing(write: &Write, row: &Row, ledger: &mut Ledger) {
    let sender = &ledger.history.pods[write.sender.pod];
    let has_exited = sender.exited.is_some();
    let is_frozen = !has_exited && sender.stalled_until > ledger.history.now();
    let is_abandoned = !has_exited && write.reply.strong_count() == 0;
    let loader = row.loader_during(write);
    let has_moved = loader.is_some_and(|loader| loader != write.sender);
    for (name, holds) in [
        ("saves", true),
        ("shared saves", write.value.len() > write.previous.len() + 1),
        ("saves that land after an exit", has_exited),
        ("saves that land in a freeze", is_frozen),
        ("saves that land after a failure or timeout", is_abandoned),
        ("saves that land after their own worker's reload", loader == Some(write.sender)),
        ("saves that land after the next owner's load", has_moved),
        ("saves that land in a freeze after the next owner's load", has_moved && is_frozen),
    ] {
        ledger.count(name, holds.into());
    }
}
