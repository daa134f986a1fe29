//! How one attempt of a check ends.

use n_and_i::RegistrationError;

use crate::report::Breach;

/// The result of one attempt. A pass may carry a note.
pub(crate) type Checked = Result<Option<&'static str>, Stop>;

/// Why an attempt ended early.
pub(crate) enum Stop {
    /// The registry gave a wrong answer. Never retried.
    Breach(Breach),
    /// A transient error or a busy machine prevented progress, and nothing unsafe happened.
    /// Reported if it persists.
    Unavailable(Breach),
    /// An interval ended before the check had made its requests.
    Missed,
    /// A request failed after it had taken a significant part of an interval, presumably because
    /// the registry timed out.
    GivenUp(RegistrationError),
}

impl Stop {
    /// Adds the step that preceded the request to the description of a breach.
    pub(crate) fn after(mut self, step: &str) -> Self {
        if let Self::Breach(breach) | Self::Unavailable(breach) = &mut self {
            breach.asked = format!("{}, after {step}", breach.asked);
        }
        self
    }

    /// If `condition` is true, turns a breach into `Unavailable`, so that the check may be retried.
    pub(crate) fn unavailable_if(self, condition: bool) -> Self {
        match self {
            Self::Breach(breach) if condition => Self::Unavailable(breach),
            stop => stop,
        }
    }
}
