//! Creates and removes the ready file. Also makes `exec` exit if its password is wrong at startup.
//!
//! The file exists from the worker's first contact with its store, except while the worker's
//! [health](super::health) says that its program keeps crashing.

use std::cell::{Cell, OnceCell};
use std::convert::Infallible;
use std::fs::{self, File};
use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use n_and_i::{Handle, Status, WorkerState, boot_time};
use tokio::time::sleep;

use crate::exec::Place;
use crate::exec::credentials::check_credentials;
use crate::exec::health::SharedHealth;

/// How often the status and the health are read.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before another attempt to create or remove the file.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Readiness {
    pub(super) file: Option<PathBuf>,
    pub(super) health: SharedHealth,
    worker: OnceCell<Handle>,
    is_program_away: Cell<bool>,
}

impl Readiness {
    pub(crate) fn new(file: Option<PathBuf>, balances_load: bool) -> Self {
        Self {
            file,
            health: SharedHealth::new(balances_load),
            worker: OnceCell::new(),
            is_program_away: Cell::new(false),
        }
    }

    /// Keeps the file from being created while the program is not connected.
    pub(super) fn set_program_away(&self, is_away: bool) {
        self.is_program_away.set(is_away);
    }

    /// Starts to track the status of the worker, which has just joined the group. A process joins
    /// only once, so later calls are ignored.
    pub(super) fn follow(&self, worker: Handle) {
        self.worker.get_or_init(|| worker);
    }

    /// Creates and removes the ready file as the worker's readiness changes. Fails if Redis refuses
    /// the credentials before the worker has ever renewed its lease.
    pub(super) async fn watch(&self, place: &Place) -> io::Result<Infallible> {
        let has_renewed = |status: Status| status.since_renewal.is_some() || status.is_healthy();
        // Check the credentials before creating the file. With `--moved-from`, a worker that waits
        // for the old group to end counts as ready before it has sent any request to the new store.
        // So being ready does not prove that the password for that store is right.
        tokio::select! {
            biased;
            () = self.wait_until(has_renewed) => {}
            checked = check_credentials(place) => {
                // Ignore a failed check if the worker has renewed its lease in the meantime. It may
                // own tasks by now, so it must not exit abruptly.
                if !self.is(has_renewed) {
                    checked?;
                }
            }
        }
        let Some(path) = &self.file else { return pending().await };
        loop {
            // Wait until the worker is either ready or failing. If the supervisor has restarted the
            // worker, the previous worker's file still exists. It must be removed if this worker
            // starts failing, even if this worker has never been ready.
            let is_ready = |status: &Status| status.is_ready && !self.is_program_away.get();
            self.wait_until(|status| self.is_failing(&status) || is_ready(&status)).await;
            if self.is(|status| self.is_failing(&status)) {
                remove(path).await;
                self.wait_until(|status| !self.is_failing(&status)).await;
            } else {
                create(path).await;
                self.wait_until(|status| self.is_failing(&status)).await;
            }
        }
    }

    /// Returns whether the program keeps crashing, after telling the health tracker whether the
    /// worker is idle.
    fn is_failing(&self, status: &Status) -> bool {
        // An idle worker eventually counts as recovered, so be strict about what counts as idle. A
        // worker that has no work because its store is down, or because its program is
        // disconnected, does not count. Otherwise a broken release would become ready, and would
        // replace an old pod.
        let is_idle = matches!(status.state, WorkerState::Idle | WorkerState::Drained)
            && !self.is_program_away.get();
        let now = boot_time();
        let mut health = self.health.lock();
        health.set_idle(now, is_idle);
        health.is_failing(now)
    }

    /// Returns whether the worker has joined, and its status meets the condition.
    pub(super) fn is(&self, condition: impl Fn(Status) -> bool) -> bool {
        self.worker.get().map(Handle::status).is_some_and(condition)
    }

    async fn wait_until(&self, condition: impl Fn(Status) -> bool) {
        while !self.is(&condition) {
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn remove(path: &Path) {
    while let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::error!(path = %path.display(), %error, "cannot remove the ready file");
        sleep(RETRY_DELAY).await;
    }
    tracing::warn!("worker is not ready, its program keeps crashing");
}

async fn create(path: &Path) {
    // The file exists already if the supervisor has restarted the worker.
    while let Err(error) = File::create_new(path)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        tracing::error!(path = %path.display(), %error, "cannot create the ready file");
        sleep(RETRY_DELAY).await;
    }
    tracing::info!("worker is ready");
}
