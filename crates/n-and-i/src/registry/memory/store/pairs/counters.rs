//! An in-memory model of the Redis keys of a group that shares by pairs.
//!
//! Each registration increments its interval's counter, and takes the old value as its index. If
//! the counter is lost or rolled back, two workers get the same index. To detect this, the guard
//! key stores a copy of the count along with the counter's stamp. A counter that has fallen behind
//! the copy gets a new stamp, which tells the workers that the earlier indices are no longer valid.

use n_and_i_core::{Reply, ServerTime, Stamp};

use super::expiry::{interval_at, kept_until};
use super::hand_offs::LatestIntervals;
use super::index_stamps::IndexStamps;
use crate::config::Terms;
use crate::registry::IdempotencyKey;

/// One counter per interval, and the guard key that detects lost writes.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Counters {
    /// The counters, in the order of their creation. There are few, because they expire.
    by_interval: Vec<Counter>,
    guard: Option<GuardKey>,
    /// The index that each idempotency key got under the guard's stamp, sorted by key. A worker
    /// that retries sends the same key, and gets the same index instead of being counted twice.
    receipts: Vec<(IdempotencyKey, u32)>,
    /// A separate stamp for each index. Used only if the server hides data loss, which means that
    /// it has no id that would reveal a failover.
    index_stamps: IndexStamps,
    /// The latest interval from which the clock has stepped back into an earlier one. Recorded only
    /// if the server hides data loss.
    clock_peak: Option<u64>,
}

/// The key that counts one interval's registrations.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Counter {
    interval: u64,
    value: u32,
    expires: ServerTime,
}

/// What the guard key holds: the latest interval in which a worker has registered.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct GuardKey {
    terms: Terms,
    interval: u64,
    /// The counter's value after the latest registration.
    count: u32,
    stamp: Stamp,
    /// The final count of the interval before.
    replicas: Option<u32>,
    /// The stamp of the interval before, unless its counter may have lost writes.
    previous: Option<Stamp>,
    /// The server's id at the interval's first registration. A failover or a restart changes it.
    /// `None` if the server hides data loss.
    server: Option<u64>,
    expires: ServerTime,
}

impl GuardKey {
    /// Returns the reply to a worker that has `index` in the guard's interval.
    fn reply(&self, index: u32, at: ServerTime) -> Reply {
        let mut reply = Reply::new(self.interval, index, at, self.stamp);
        reply.replicas = self.replicas;
        reply.previous_stamp = self.previous;
        reply
    }
}

impl Counters {
    /// Counts a worker in the interval that contains `at`, and returns its index. `stamp` is used
    /// only if the counter needs a new one. The caller has checked that `terms`, the worker's
    /// interval and way of sharing, match the group's.
    pub(crate) fn register(
        &mut self,
        at: ServerTime,
        server: Option<u64>,
        terms: Terms,
        stamp: Stamp,
        key: Option<IdempotencyKey>,
    ) -> Reply {
        let reply = self.count(at, server, terms, stamp, key);
        let hides_loss = self.guard.is_some_and(|guard| guard.server.is_none());
        if hides_loss { self.index_stamps.restamp(reply, stamp, key) } else { reply }
    }

    /// Does the work of [`register`](Self::register), and replies with the counters' stamps.
    fn count(
        &mut self,
        at: ServerTime,
        server: Option<u64>,
        terms: Terms,
        stamp: Stamp,
        key: Option<IdempotencyKey>,
    ) -> Reply {
        let interval = interval_at(at, terms);
        let guard = self.guard.filter(|guard| guard.expires >= at);
        let current = guard.filter(|guard| guard.interval == interval);
        // A repeat gets the same index again, and is not counted.
        if let Some(guard) = current
            && let Some(key) = key
            && let Ok(position) = self.find_receipt(key)
        {
            let (_, index) = self.receipts[position];
            return guard.reply(index, at);
        }
        if let Some(guard) = guard
            && guard.interval > interval
            && server.is_none()
        {
            self.clock_peak = self.clock_peak.max(Some(guard.interval));
        }
        let mut next = match current {
            Some(guard) => guard,
            None => self.opened(guard, interval, at, server, terms),
        };
        let value = self.increment(at, terms, false);
        // The counter needs a new stamp if the interval is new or the guard was lost. It also needs
        // a new stamp if it has not risen above the guard's copy of the count, which means that it
        // has lost writes and is handing out indices for the second time. Clear the receipts too,
        // because the indices in them may now go to other workers.
        if current.is_none_or(|guard| value <= guard.count) {
            next.stamp = stamp;
            self.receipts.clear();
            next.expires = kept_until(at, terms);
            self.set_expiry(interval, next.expires);
        }
        if next.server.is_none() {
            // On a server that hides data loss, a rollback can make the indices from before the new
            // stamp valid again. The indices under the new stamp must therefore not renew a lease.
            if value <= next.count {
                next.previous = None;
            }
            // On such a server, each registration renews the expiry of both the guard and the
            // counter. The counter lives one interval longer than the guard.
            next.expires = kept_until(at, terms);
            let longer = next.expires.as_micros().saturating_add(terms.interval_millis() * 1_000);
            self.set_expiry(interval, ServerTime::from_micros(longer));
        }
        next.count = value;
        self.guard = Some(next);
        let index = value - 1;
        if let Some(key) = key
            && let Err(position) = self.find_receipt(key)
        {
            self.receipts.insert(position, (key, index));
        }
        next.reply(index, at)
    }

    /// Returns the position of the key's receipt, or else where to insert it.
    fn find_receipt(&self, key: IdempotencyKey) -> Result<usize, usize> {
        self.receipts.binary_search_by_key(&key, |(key, _)| *key)
    }

    /// Builds the guard for a newly opened interval. Called when the stored guard, `guard`, is
    /// missing or belongs to another interval. The caller sets the count, the stamp and the expiry.
    fn opened(
        &self,
        guard: Option<GuardKey>,
        interval: u64,
        at: ServerTime,
        server: Option<u64>,
        terms: Terms,
    ) -> GuardKey {
        let replicas = interval.checked_sub(1).and_then(|before| self.value(before, at));
        // Workers base their leases on `replicas` only if the reply also has that count's stamp. So
        // include the stamp only if the count is certainly complete: the old guard belongs to the
        // directly preceding interval, there was no failover, and the counter is not behind the
        // guard's copy.
        let previous = guard.filter(|guard| {
            guard.interval.checked_add(1) == Some(interval)
                && guard.server == server
                && replicas.is_some_and(|replicas| replicas >= guard.count)
                && (server.is_some() || self.is_closing_count_usable(guard, replicas))
        });
        GuardKey {
            terms,
            interval,
            count: 0,
            stamp: Stamp::from_u128(0),
            replicas,
            previous: previous.map(|guard| guard.stamp),
            server,
            expires: at,
        }
    }

    /// Returns whether it is safe for workers to use `closing`, the final count of the guard's
    /// interval, as their `n`. This is checked only on a server that hides data loss, where a
    /// rollback could have changed the count unnoticed. Both of these must hold:
    ///
    /// - If workers could use the count of the interval before the guard's, `closing` equals that
    ///   count.
    /// - The interval after the guard's is not `clock_peak`, the latest interval from which the
    ///   clock has stepped back. If it were `clock_peak`, it would now be starting for the second
    ///   time.
    fn is_closing_count_usable(&self, guard: &GuardKey, closing: Option<u32>) -> bool {
        let is_count_steady = guard.previous.is_none() || closing == guard.replicas;
        is_count_steady && self.clock_peak != Some(guard.interval + 1)
    }

    /// Increments the counter of the interval that contains `at`, and returns the new value. A new
    /// counter gets a time to live. If `expire` is true, the time to live of an existing counter is
    /// renewed too.
    ///
    /// This method does not update the guard key. Tests therefore also call it to simulate a worker
    /// of another implementation, which sends only `INCR` and `PEXPIRE`.
    pub fn increment(&mut self, at: ServerTime, terms: Terms, expire: bool) -> u32 {
        let interval = interval_at(at, terms);
        self.by_interval.retain(|counter| counter.expires >= at);
        let kept = kept_until(at, terms);
        if let Some(counter) =
            self.by_interval.iter_mut().rev().find(|counter| counter.interval == interval)
        {
            counter.value = counter.value.saturating_add(1);
            if expire {
                counter.expires = kept;
            }
            counter.value
        } else {
            self.by_interval.push(Counter { interval, value: 1, expires: kept });
            1
        }
    }

    /// Returns the value of an interval's counter, or `None` if it is missing or has expired at
    /// `at`.
    pub fn value(&self, interval: u64, at: ServerTime) -> Option<u32> {
        let counter = self.by_interval.iter().rev().find(|counter| counter.interval == interval)?;
        if counter.expires >= at { Some(counter.value) } else { None }
    }

    /// Returns the parameters that the group runs on, or `None` if the guard is missing or has
    /// expired.
    pub(crate) fn terms(&self, at: ServerTime) -> Option<Terms> {
        self.guard.filter(|guard| guard.expires >= at).map(|guard| guard.terms)
    }

    /// Returns the stamps and counts that a hand-off needs to decide whether a leaving worker's
    /// index can still pass to a successor. Returns `None` after a failover or restart, because the
    /// server may have lost the record that another worker has already taken the index.
    pub(crate) fn snapshot(&self, at: ServerTime, server: Option<u64>) -> Option<LatestIntervals> {
        let guard = self.guard.filter(|guard| guard.server.is_none() || guard.server == server)?;
        // Read the counter itself too. Workers of other implementations do not update the guard's
        // copy, so it lacks any that registered after the last n-and-i worker.
        let count = self.value(guard.interval, at).unwrap_or(0).max(guard.count);
        let counts = [count, guard.replicas.unwrap_or(0)];
        Some(LatestIntervals {
            interval: guard.interval,
            stamp: guard.stamp,
            previous: guard.previous,
            counts,
            hides_loss: guard.server.is_none(),
        })
    }

    /// Whether every key has expired.
    pub(crate) fn is_expired(&self, at: ServerTime) -> bool {
        self.guard.is_none_or(|guard| guard.expires < at)
            && self.by_interval.iter().all(|counter| counter.expires < at)
    }

    /// Simulates the loss of an interval's counter, for tests.
    pub(crate) fn lose_counter(&mut self, interval: u64) {
        self.by_interval.retain(|counter| counter.interval != interval);
    }

    /// Simulates the loss of the guard key, for tests.
    pub(crate) fn lose_guard(&mut self) {
        self.guard = None;
    }

    /// Sets when an interval's counter expires, as `PEXPIRE` does.
    fn set_expiry(&mut self, interval: u64, expires: ServerTime) {
        for counter in &mut self.by_interval {
            if counter.interval == interval {
                counter.expires = expires;
            }
        }
    }
}
