//! The worker's first contact with its store, which creates the ready file, or ends `exec` if the password is wrong.

use std::cell::{Cell, OnceCell};
use std::convert::Infallible;
use std::fs::File;
use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use n_and_i::{Handle, Status};
use tokio::time::sleep;

use crate::exec::Place;
use crate::exec::credentials::check_credentials;

/// How often the status is read until the worker is ready.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delay before another attempt to create the file.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Readiness {
    pub(super) file: Option<PathBuf>,
    worker: OnceCell<Handle>,
    is_program_away: Cell<bool>,
}

impl Readiness {
    pub(crate) fn new(file: Option<PathBuf>) -> Self {
        Self { file, worker: OnceCell::new(), is_program_away: Cell::new(false) }
    }

    /// Keeps the file from being created while the program is not connected.
    pub(super) fn set_program_away(&self, is_away: bool) {
        self.is_program_away.set(is_away);
    }

    /// Follows the status of a worker that has just joined. A process joins only once.
    pub(super) fn follow(&self, worker: Handle) {
        self.worker.get_or_init(|| worker);
    }

    /// Creates the file once the worker is ready. Fails if Redis refuses a worker that has never renewed.
    pub(super) async fn watch(&self, place: &Place) -> io::Result<Infallible> {
        let has_renewed = |status: Status| status.since_renewal.is_some() || status.is_healthy();
        // A worker that waits for a move is ready without a request to the new store, so check that one first.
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
        if let Some(path) = &self.file {
            self.wait_until(|status| status.is_ready && !self.is_program_away.get()).await;
            create(path).await;
        }
        pending().await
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
