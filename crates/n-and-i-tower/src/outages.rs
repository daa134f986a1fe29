//! Lets the requests for an unreachable owner share one connection attempt.
//!
//! A crashed owner keeps its partitions until its lease has expired, and requests for them pile up
//! in the meantime. So the first failed attempt opens an *outage*, which works like a circuit
//! breaker. During an outage, only one request at a time is sent to that owner, with a backoff
//! between attempts. That request is the *probe*. The other requests wait until a probe gets
//! through, or until their partition has a new owner.
//!
//! The probe is an ordinary request, so this works with any client. Outages are tracked by worker
//! id and not by address, so an outage never delays a successor, even if the successor has the same
//! address.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use n_and_i::WorkerId;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use crate::error::Miss;

const FIRST_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(250);
/// How long a probe may be in flight before the outage is considered over. The HTTP client does not
/// report when it has connected, but a probe that outlasts the connect timeout must have connected.
/// The other requests should then not have to wait for the probe's slow handler.
const PRESUMED_CONNECTED: Duration = Duration::from_millis(1500);
/// How long an outage is remembered after its latest attempt.
const RETENTION: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Outages {
    by_owner: Mutex<BTreeMap<WorkerId, Outage>>,
    /// Whether `by_owner` has any entries. It lets requests skip the lock while all owners are
    /// reachable.
    has_any: AtomicBool,
    ended: Notify,
}

struct Outage {
    cause: Miss,
    failed_at: Instant,
    backoff: Duration,
    /// When the probe that is in flight began.
    probe_began: Option<Instant>,
}

impl Outages {
    /// Asks for permission to send a request to `owner`. If an outage means that the request must
    /// wait, returns the reason why the latest attempt failed.
    pub(crate) fn admit(&self, owner: WorkerId) -> Result<Admission<'_>, Miss> {
        let admission = |probe_began| Ok(Admission { outages: self, owner, probe_began });
        if !self.has_any.load(Ordering::Relaxed) {
            return admission(None);
        }
        let now = Instant::now();
        let mut by_owner = self.lock();
        by_owner.retain(|_, outage| match outage.probe_began {
            Some(began) => now < began + PRESUMED_CONNECTED,
            None => now < outage.failed_at + RETENTION,
        });
        self.has_any.store(!by_owner.is_empty(), Ordering::Relaxed);
        let Some(outage) = by_owner.get_mut(&owner) else { return admission(None) };
        if outage.probe_began.is_some() || now < outage.failed_at + outage.backoff {
            return Err(outage.cause.clone());
        }
        outage.probe_began = Some(now);
        admission(Some(now))
    }

    /// Completes when a probe next gets through to any owner.
    pub(crate) fn ended(&self) -> Notified<'_> {
        self.ended.notified()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<WorkerId, Outage>> {
        self.by_owner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The permission to make one attempt. If a probe's admission is dropped without recording an
/// outcome, another request may become the probe.
pub(crate) struct Admission<'a> {
    outages: &'a Outages,
    owner: WorkerId,
    /// When the attempt began if it is a probe, and `None` otherwise.
    probe_began: Option<Instant>,
}

impl Admission<'_> {
    /// Records that the owner has answered.
    pub(crate) fn reached(mut self) {
        if self.probe_began.take().is_some() {
            self.outages.lock().remove(&self.owner);
            self.outages.ended.notify_waiters();
        }
    }

    /// Records that the attempt has not reached the owner.
    pub(crate) fn failed(self, cause: Miss) {
        let failed_at = Instant::now();
        let mut by_owner = self.outages.lock();
        match by_owner.get_mut(&self.owner) {
            Some(outage) if self.probe_began.is_some() => {
                outage.cause = cause;
                outage.failed_at = failed_at;
                outage.backoff = MAX_BACKOFF.min(outage.backoff * 2);
            }
            // This attempt began before the outage was opened, so its failure adds no information.
            Some(_) => {}
            None => {
                let outage = Outage { cause, failed_at, backoff: FIRST_BACKOFF, probe_began: None };
                by_owner.insert(self.owner, outage);
                self.outages.has_any.store(true, Ordering::Relaxed);
            }
        }
        // Unlock first: dropping `self` takes the same lock, and would deadlock.
        drop(by_owner);
    }
}

impl Drop for Admission<'_> {
    fn drop(&mut self) {
        if self.probe_began.is_some()
            && let Some(outage) = self.outages.lock().get_mut(&self.owner)
            && outage.probe_began == self.probe_began
        {
            outage.probe_began = None;
        }
    }
}
