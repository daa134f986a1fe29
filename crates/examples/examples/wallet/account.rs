//! The rules of an account: it is never overdrawn, and it applies each idempotency key once.
//!
//! An account is a ledger, which keeps its latest entries in memory. If a call repeats an
//! idempotency key, the account answers it from the entry that the first call made.
//!
//! The idempotency key is part of the account's value, so one save stores the change and its key
//! together.
//!
//! If a retry comes so late that its entry is no longer in memory, the table's unique index refuses
//! the key, so the change is still never applied twice. However, the other changes in the same save
//! fail with it, and the late caller gets `UNAVAILABLE` instead of the original answer. So choose
//! [`REMEMBERED`] larger than the number of changes that an account can get while one caller is
//! retrying.

use std::collections::VecDeque;
use std::sync::Arc;

use n_and_i_examples::wallet_api::{Balance, Change};
use tonic::Status;

/// How many entries an account keeps in memory. A retry gets the original answer as long as its
/// entry is among them.
pub(crate) const REMEMBERED: u16 = 1_000;

#[derive(Clone)]
pub(crate) struct Account {
    /// The oldest comes first.
    pub(crate) entries: VecDeque<Entry>,
}

#[derive(Clone)]
pub(crate) struct Entry {
    /// Counts the account's entries from 1.
    pub(crate) position: i64,
    pub(crate) key: Arc<str>,
    pub(crate) amount: i64,
    pub(crate) is_accepted: bool,
    /// The balance after this entry.
    pub(crate) balance: i64,
}

impl Account {
    pub(crate) fn balance(&self) -> Balance {
        Balance { cents: self.entries.back().map_or(0, |entry| entry.balance) }
    }

    /// Returns the position of the latest entry, or 0.
    pub(crate) fn position(&self) -> i64 {
        self.entries.back().map_or(0, |entry| entry.position)
    }

    /// Returns the entry for a change. Creates the entry, unless there already is one with the
    /// change's idempotency key.
    pub(crate) fn enter(&mut self, change: &Change) -> Result<Entry, Status> {
        let key = change.idempotency_key.as_str();
        if !(1..=100).contains(&key.len()) || key.contains(char::is_control) {
            let advice = "idempotency_key must be one line of 1 to 100 bytes";
            return Err(Status::invalid_argument(advice));
        }
        if let Some(earlier) = self.entries.iter().find(|entry| *entry.key == *key) {
            if earlier.amount != change.amount {
                let advice = format!("{key:?} was used for {}: choose a new key", earlier.amount);
                return Err(Status::invalid_argument(advice));
            }
            return Ok(earlier.clone());
        }

        // Record a refused change too. An earlier attempt with the same key may still be on its way
        // to the owner or to the database. Without an entry, that attempt could succeed after a
        // later deposit, although we have told the caller that the change was refused.
        let before = self.balance().cents;
        let after = before.checked_add(change.amount).filter(|after| *after >= 0);
        let entry = Entry {
            position: self.position() + 1,
            key: key.into(),
            amount: change.amount,
            is_accepted: after.is_some(),
            balance: after.unwrap_or(before),
        };
        self.entries.push_back(entry.clone());
        if self.entries.len() > REMEMBERED.into() {
            self.entries.pop_front();
        }
        Ok(entry)
    }
}

impl Entry {
    /// Returns what the caller is told, the first time and on each retry.
    pub(crate) fn answer(&self) -> Result<Balance, Status> {
        if !self.is_accepted {
            let reason = format!("a balance of {} cannot change by {}", self.balance, self.amount);
            return Err(Status::failed_precondition(reason));
        }
        Ok(Balance { cents: self.balance })
    }
}
