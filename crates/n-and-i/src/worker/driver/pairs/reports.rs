//! Turns what the pairs machine and the registry report into log events, metrics and the status.

use std::mem;
use std::sync::Arc;

use n_and_i_core::Diagnostic;

use crate::registry::{RegistrationError, Warning};
use crate::telemetry::events::HandOffRole;
use crate::worker::driver::publisher::{Publisher, WaitNotice};

#[derive(Default)]
pub(super) struct Reports {
    /// The error behind the failure that the machine is about to report.
    cause: Option<Arc<RegistrationError>>,
    logged: Logged,
}

/// Which of the events that a worker logs only once it has logged.
#[derive(Default)]
struct Logged {
    standby: bool,
    clock_set_back: bool,
    two_primaries: bool,
}

impl Reports {
    /// Keeps the cause of a failure until the machine reports that failure, which it does without
    /// the cause.
    pub(super) fn keep_cause(&mut self, error: RegistrationError) {
        self.cause = Some(Arc::new(error));
    }

    pub(super) fn report(&mut self, publisher: &mut Publisher, diagnostic: Diagnostic) {
        match diagnostic {
            Diagnostic::RegistrationFailed { attempt, delay, .. } => {
                let cause = self.cause.take();
                let error = cause.unwrap_or_else(|| Arc::new(RegistrationError::NoAnswer));
                publisher.fail(error, attempt, delay);
            }
            Diagnostic::LeaseExpired { .. } => publisher.meter.lease_expired(),
            Diagnostic::ClockStepped { .. } => publisher.meter.clock_stepped(),
            Diagnostic::RegistrationCompleted { replicas, .. } => {
                publisher.meter.succeeded(replicas);
                publisher.hub.set_renewed(replicas);
                publisher.update_wait_notice(WaitNotice::Due);
            }
            _ => {}
        }
        publisher.reporter().report(diagnostic);
    }

    /// Logs a warning of the registry, unless one of its kind was logged before.
    pub(super) fn warn_once(&mut self, publisher: &Publisher, warning: Warning) {
        let is_logged = match warning {
            Warning::ClockSetBack { .. } => &mut self.logged.clock_set_back,
            Warning::TwoPrimaries => &mut self.logged.two_primaries,
        };
        if !mem::replace(is_logged, true) {
            publisher.reporter().warn(warning);
        }
    }

    /// Logs that the worker is a standby, unless it has done so before.
    pub(super) fn log_standby_once(&mut self, publisher: &mut Publisher) {
        if !mem::replace(&mut self.logged.standby, true) {
            publisher.hand_off(HandOffRole::StandingBy);
        }
    }
}
