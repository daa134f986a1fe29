//! Sends the requests that the schedule asks for. It runs beside the lease loop, which never waits for it.

use std::pin::pin;

use n_and_i_core::WorkerId;
use n_and_i_core::partitions::{View, ViewReply, ViewRequest};
use n_and_i_core::placement::Note;

use super::directory::{Directory, OpenDirectory};
use super::error::LookupError;
use super::owners::Owners;
use super::request::send_within;
use super::schedule::Action;
use crate::registry::{RegistrationError, Registry};
use crate::runtime::first_of;
use crate::telemetry::events::Reporter;

/// Serves a directory until it is closed. `local` is the worker that it belongs to, or `None` in a gateway.
pub(crate) async fn side_loop(
    directory: OpenDirectory,
    registry: &impl Registry,
    local: Option<WorkerId>,
) {
    let side = SideLoop { directory: &directory, registry, local };
    loop {
        // Listen first, so that no input is missed.
        let requested = directory.requested.listen();
        match side.next_action() {
            Some(Action::CheckVersion) => side.refresh(ViewRequest::Version).await,
            Some(Action::ReadView) => side.refresh(ViewRequest::Read).await,
            Some(Action::Wait(Some(until))) => {
                first_of(pin!(requested), pin!(directory.time.clone().sleep_until(until))).await;
            }
            Some(Action::Wait(None)) => requested.await,
            None => return,
        }
    }
}

struct SideLoop<'a, R> {
    directory: &'a Directory,
    registry: &'a R,
    local: Option<WorkerId>,
}

impl<R: Registry> SideLoop<'_, R> {
    fn next_action(&self) -> Option<Action> {
        let (now, mut state) = (self.directory.time.now(), self.directory.lock());
        state.closed.is_none().then(|| state.schedule.poll_action(now))
    }

    async fn refresh(&self, request: ViewRequest) {
        let is_check = matches!(request, ViewRequest::Version);
        if let Err(error) = self.send(request).await.and_then(|reply| self.apply(reply, is_check)) {
            self.fail(error);
        }
        self.directory.refreshed.notify(usize::MAX);
    }

    fn apply(&self, reply: ViewReply, is_check: bool) -> Result<(), RegistrationError> {
        let (now, mut state) = (self.directory.time.now(), self.directory.lock());
        let are_recent = state.schedule.are_owners_recent(now);
        match reply {
            ViewReply::Version(version) if is_check => state.schedule.handle_version(now, version),
            ViewReply::View(view) => {
                state.schedule.handle_view(now, view.version, view.has_expired());
                state.owners.apply(&view, self.local, are_recent);
                state.own_note = self.own_note(&view).map(|note| (view.version, note));
            }
            ViewReply::NoGroup => {
                state.schedule.handle_no_group(now);
                if !are_recent {
                    state.owners = Owners::default();
                }
            }
            other => {
                let text = format!("the reply is {other:?}, must be a view");
                return Err(RegistrationError::Unknown(text.into()));
            }
        }
        state.error = None;
        Ok(())
    }

    /// An unreadable note counts as an empty one.
    fn own_note(&self, view: &View) -> Option<Note> {
        let own = view.workers.iter().find(|worker| Some(worker.id) == self.local)?;
        Some(own.note.as_ref().map(|note| Note::decode(note.text())).unwrap_or_default())
    }

    fn fail(&self, error: RegistrationError) {
        let error = LookupError::from(error);
        let (now, mut state) = (self.directory.time.now(), self.directory.lock());
        let attempt = state.schedule.handle_refresh_failure(now);
        state.error = Some(error.clone());
        drop(state);
        if attempt.is_power_of_two() {
            Reporter(&self.directory.group).owners_not_refreshed(&error, attempt);
        }
    }

    async fn send(&self, request: ViewRequest) -> Result<ViewReply, RegistrationError> {
        let Directory { group, time, .. } = self.directory;
        let timeout = self.directory.lock().schedule.timeout();
        send_within(timeout, self.registry, group, time, request).await
    }
}
