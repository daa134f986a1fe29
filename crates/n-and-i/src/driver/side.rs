//! Runs the side loop within the driver's task, from the moment that the worker needs it.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use futures_util::FutureExt;
use n_and_i_core::partitions::Renewed;
use n_and_i_core::placement::Note;
use n_and_i_core::{Instant, WorkerId};

use crate::lookup::{Directory, side_loop};
use crate::mailbox::Mailbox;
use crate::registry::Registry;
use crate::runtime::{Time, first_of};

/// How long lookups work after the worker has stopped: the default termination grace period of Kubernetes.
const LINGER: Duration = Duration::from_secs(30);

pub(super) struct Side<'a> {
    directory: Arc<Directory>,
    running: Pin<Box<dyn Future<Output = ()> + Send + 'a>>,
}

impl<'a> Side<'a> {
    /// Returns `None` unless the worker has an address or has looked up an owner.
    pub(super) fn start(
        mailbox: &Mailbox,
        registry: &'a impl Registry,
        id: WorkerId,
    ) -> Option<Self> {
        let served = mailbox.take_directory()?;
        let directory = Arc::clone(&served.0);
        Some(Self { directory, running: Box::pin(side_loop(served, registry, Some(id)).fuse()) })
    }

    /// Returns the worker's stored note, if a lookup has just read it.
    pub(super) fn handle_renewal(&self, now: Instant, renewed: &Renewed) -> Option<Note> {
        self.directory.handle_renewal(now, renewed)
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) {
        // The loop runs for as long as the mailbox exists.
        let _ = self.running.as_mut().poll(cx);
    }

    /// Serves the lookups of a stopped worker until its last handle is dropped, for at most [`LINGER`].
    pub(super) async fn linger(self, time: Time) {
        let deadline = time.now().saturating_add(LINGER);
        first_of(pin!(self.running), pin!(time.sleep_until(deadline))).await;
    }
}
