//! Controls a worker from outside its consumer loop.

use std::sync::Arc;

use crate::hub::User;
use crate::mailbox::StopReason;
use crate::registry::RegistrationError;

/// A handle that stops a worker, reads its status or looks up owners, from any thread. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(super) hub: User,
}

impl Handle {
    /// Starts a graceful shutdown and returns at once. The stream ends when the worker has stopped.
    ///
    /// The worker hands its tasks over to a standby, if there is one, and may keep them for up to half an
    /// interval to do so. A second call stops the worker immediately.
    #[doc(alias = "shutdown")]
    pub fn stop(&self) {
        self.hub.mailbox.request_stop(StopReason::Stopped);
    }

    /// Returns the error of the latest request, or `None` if it succeeded or none has completed yet.
    ///
    /// The worker retries failed requests. The exception is a pairs configuration on a registry that [serves
    /// no pairs](crate::Registry::serves_pairs): the stream ends, and the error stays here.
    pub fn last_error(&self) -> Option<Arc<RegistrationError>> {
        self.hub.error()
    }
}
