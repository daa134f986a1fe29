//! The rules of an account: it is never overdrawn, and it applies each idempotency key once.
//!
//! An account is a ledger. It keeps its latest entries in memory, and answers a repeated key from
//! the entry that the first call made.
//!
//! The idempotency key is part of the account's value, so one save stores the change and its key
//! together.
//!
//! The table's unique index refuses a key that the account has forgotten, so it is never applied
//! twice. But that fails the other changes of the same save, and the late caller gets `UNAVAILABLE`
//! instead of its answer. Remember more keys than an account gets while a caller retries.

use std::collections::VecDeque;
use std::sync::Arc;

use n_and_i_examples::wallet_api::{Balance, Change};
use tonic::Status;

/// How many entries an account remembers. A retry gets its answer if it comes within so many.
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

    /// Returns the entry for a change, and makes it first unless the key has one.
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

        // A refusal gets an entry too. An earlier attempt with this key may still be on its way to
        // the owner or to the database. Without the entry, that attempt could succeed after a
        // deposit, although we have told the caller that the change is refused.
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
