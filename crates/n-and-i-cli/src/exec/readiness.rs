//! Keeps the ready file, and ends `exec` if the password is wrong at the start.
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

use n_and_i::{Group, Handle, Registry, Status, boot_time};
use tokio::time::sleep;

use crate::exec::Place;
use crate::exec::credentials::check_credentials;
use crate::exec::health::SharedHealth;
use crate::exec::known_failures::read_known_failures;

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
    pub(crate) fn new(file: Option<PathBuf>) -> Self {
        Self {
            file,
            health: SharedHealth::default(),
            worker: OnceCell::new(),
            is_program_away: Cell::new(false),
        }
    }

    /// Keeps the file from being created while the program is not connected.
    pub(super) fn set_program_away(&self, is_away: bool) {
        self.is_program_away.set(is_away);
    }

    /// Follows the status of a worker that has just joined. A process joins only once.
    pub(super) fn follow(&self, worker: Handle) {
        self.worker.get_or_init(|| worker);
    }

    /// Starts to look for partitions that fail on other workers, if there is a file to keep.
    pub(super) fn look_for_known_failures(&self, registry: impl Registry, group: &Group) {
        if self.file.is_some() && group.partitions().is_some() {
            tokio::spawn(read_known_failures(registry, group.clone(), self.health.clone()));
        }
    }

    /// Keeps the file while the worker is ready. Fails if Redis refuses a worker that has never
    /// renewed.
    pub(super) async fn watch(&self, place: &Place) -> io::Result<Infallible> {
        let has_renewed = |status: Status| status.since_renewal.is_some() || status.is_healthy();
        // Check the credentials before creating the file. With `--moved-from`, a worker that waits
        // for the old group to end is ready without any request to the new store, so its readiness
        // says nothing about that store's password.
        tokio::select! {
            biased;
            () = self.wait_until(has_renewed) => {}
            checked = check_credentials(place) => {
                // A worker that has renewed may own tasks, so it must not exit abruptly.
                if !self.is(has_renewed) {
                    checked?;
                }
            }
        }
        let Some(path) = &self.file else { return pending().await };
        let is_failing = || self.health.lock().is_failing(boot_time());
        loop {
            // A worker that the supervisor has restarted finds the file of its predecessor, and may
            // be failing before it has ever been ready. So wait for either.
            let is_present = || !self.is_program_away.get();
            self.wait_until(|status| is_failing() || (status.is_ready && is_present())).await;
            if is_failing() {
                remove(path).await;
                self.wait_until(|_| !is_failing()).await;
            } else {
                create(path).await;
                self.wait_until(|_| is_failing()).await;
            }
        }
    }

    fn is(&self, condition: impl Fn(Status) -> bool) -> bool {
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
