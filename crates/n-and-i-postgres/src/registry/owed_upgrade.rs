//! Upgrades the SQL functions again after data loss, because a restore or a cut-over may have
//! brought back those of an older release.
//!
//! Most old revisions still answer requests, so no error would ever trigger a repair. But they have
//! faults. For example, up to revision 7, a lone worker on a slow link never evicts a crashed one.
//!
//! The upgrade is therefore owed until a reply shows that the functions are current. Meanwhile each
//! lease request also selects their revision, which costs no further round trip.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use n_and_i::Group;

use super::{PostgresRegistry, Shared, setup};
use crate::error::{self, ConnectError};
use crate::schema;
use crate::timeout::{STEP, within};

/// Holds a [`Debt`] while the functions may be outdated.
#[derive(Default)]
pub(super) struct OwedUpgrade(Mutex<Option<Debt>>);

#[derive(Default)]
struct Debt {
    /// The outdated revision that a reply has shown since the latest attempt.
    revision: Option<i32>,
    last_attempt: Option<Instant>,
}

impl OwedUpgrade {
    pub(super) fn record_data_loss(&self) {
        self.lock().get_or_insert_default();
    }

    pub(super) fn is_owed(&self) -> bool {
        self.lock().is_some()
    }

    /// Records the installed revision, as a lease request has selected it.
    pub(super) fn record_revision(&self, installed: i32) {
        let mut debt = self.lock();
        match &mut *debt {
            Some(debt) if schema::is_outdated(installed) => debt.revision = Some(installed),
            _ => *debt = None,
        }
    }

    /// Ends the attempts and logs the SQL to run, if `error` says that this user cannot upgrade the
    /// schema. The warning is logged once for each data loss.
    pub(super) fn give_up_after(&self, error: &ConnectError) {
        if matches!(error, ConnectError::Outdated { .. }) && self.lock().take().is_some() {
            setup::warn_if_outdated(error);
        }
    }

    /// Returns the outdated revision if an attempt is due, which is at most once per `interval`.
    fn begin_attempt(&self, interval: Duration) -> Option<i32> {
        let mut debt = self.lock();
        let debt = debt.as_mut()?;
        if debt.last_attempt.is_some_and(|attempt| attempt.elapsed() < interval) {
            return None;
        }
        let revision = debt.revision.take()?;
        debt.last_attempt = Some(Instant::now());
        Some(revision)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Debt>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PostgresRegistry {
    /// Tries the owed upgrade, if an attempt is due.
    ///
    /// The worker is waiting for its answer, so this waits for at most an eighth of an interval.
    /// The upgrade is a single message, which keeps running as an abandoned request after that. So
    /// it also finishes on a link whose round trip is longer.
    pub(super) async fn upgrade_again(&self, group: &Group) {
        let Shared { connections, owed_upgrade, .. } = &*self.shared;
        let Some(revision) = owed_upgrade.begin_attempt(group.interval()) else { return };
        let attempt = async {
            let checkout = connections.check_out(STEP).await?;
            let (checkout, row) = checkout.fetch(schema::upgrade_sql(), group.interval() * 2).await;
            if row.as_ref().err().is_none_or(error::is_statement_error) {
                checkout.release();
            }
            row
        };
        let outcome = within(STEP.min(group.interval() / 8), "reply", attempt).await.flatten();
        // Any other error can end by itself, for example with a restore that is still running.
        if let Err(source) = outcome
            && error::is_denied(&source)
        {
            owed_upgrade.give_up_after(&ConnectError::outdated(revision, source));
        }
    }
}
