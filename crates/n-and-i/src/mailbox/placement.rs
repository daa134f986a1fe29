//! The mailbox's part in placement: what the worker publishes, and whether it is drained.

use super::{Mailbox, wake};
use crate::config::Profile;
use crate::ownership::{Failure, Failures};

#[derive(Clone, Copy, Default)]
pub(crate) struct Drain {
    /// The latest command, from a handle or from outside.
    pub(crate) is_wanted: bool,
    /// Whether to resume if the registry says that no member is left.
    pub(crate) spares_last: bool,
    /// Whether the work on all its partitions has ended.
    pub(crate) is_complete: bool,
}

impl Mailbox {
    pub(crate) fn set_profile(&self, profile: Profile) {
        if profile.address.is_some() {
            self.open_directory();
        }
        if profile.address.is_some() || profile.balancing.is_some() {
            self.lock().extras.get_or_insert_default().profile = Some(profile);
        }
    }

    /// Returns `None` for a worker with the default profile whose work has never failed.
    pub(crate) fn profile(&self) -> Option<Profile> {
        let state = self.lock();
        let extras = state.extras.as_ref()?;
        extras.profile.clone().or_else(|| extras.failures.is_some().then(Profile::default))
    }

    /// Returns the record in which the consumer loops keep their failures.
    pub(crate) fn failures(&self) -> Failures {
        self.lock().extras.get_or_insert_default().failures.get_or_insert_default().clone()
    }

    /// Returns the work that has failed and not yet recovered.
    pub(crate) fn failing(&self) -> Vec<Failure> {
        let failures = self.lock().extras.as_ref().and_then(|extras| extras.failures.clone());
        failures.map(|failures| failures.snapshot(self.time.now())).unwrap_or_default()
    }

    pub(crate) fn set_legacy(&self) {
        self.lock().extras.get_or_insert_default().is_legacy = true;
    }

    pub(crate) fn wants_drain(&self) -> bool {
        self.lock().extras.as_ref().is_some_and(|extras| extras.drain.is_wanted)
    }

    /// Asks the driver to drain the worker or to resume.
    pub(crate) fn request_drain(&self, is_wanted: bool) {
        self.set_drain(is_wanted, false);
    }

    pub(crate) fn request_drain_unless_last(&self) {
        self.set_drain(true, true);
    }

    fn set_drain(&self, is_wanted: bool, spares_last: bool) {
        let mut state = self.lock();
        let drain = &mut state.extras.get_or_insert_default().drain;
        (drain.is_wanted, drain.spares_last) = (is_wanted, spares_last);
        wake(state.driver.take(), state);
    }

    pub(crate) fn set_drain_complete(&self, is_complete: bool) {
        self.lock().extras.get_or_insert_default().drain.is_complete = is_complete;
    }
}
