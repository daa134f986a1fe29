//! The values that the guard returns to its caller.

use core::fmt;

use crate::partitions::messages::Request;
use crate::time::Instant;

/// An action for the caller to perform. `AskNew`, `Register` and `Fail` end the check.
///
/// The enum is exhaustive, because a caller that skipped a step could never finish a check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Find out whether the move's source and destination are the same name in the same store, and
    /// pass the result to [`Guard::handle_comparison`](super::Guard::handle_comparison).
    Compare,
    /// Send this request to the old registry, under the old name, and call
    /// [`Guard::handle_old_answer`](super::Guard::handle_old_answer).
    AskOld(Request),
    /// Sleep until this instant, and then poll the next step.
    ///
    /// The old group has stopped renewing, and can be taken over at this instant, which is at most
    /// a sixteenth of an interval away. It is safe to poll sooner, but the takeover is then left to
    /// a later check.
    SleepUntil(Instant),
    /// An event to log or ignore.
    Report(Progress),
    /// Send this request to the new registry in place of the worker's own, and pass the answer
    /// through [`Guard::handle_new_answer`](super::Guard::handle_new_answer).
    AskNew(Request),
    /// Send the worker's request, a registration of the pairs protocol, to the new registry
    /// unchanged.
    Register,
    /// Fail the worker's request, and report that it was not executed.
    Fail(Blocked),
}

/// A milestone of a move. Each is reported at most once.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Progress {
    /// The worker waits for the old group to end.
    Waits,
    /// The old group has ended.
    TookOver,
}

/// Why a request must not reach the new registry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Blocked {
    /// The old group has not ended yet. Retry with backoff.
    OldGroupRuns,
    /// The worker has already taken over or holds partitions, but the guard can no longer rule out
    /// that an old worker holds a lease. Retry with backoff.
    OldGroupIsBack,
    /// The guard and the worker's machine were created with different terms (interval and partition
    /// count).
    ///
    /// The guard derives the length of its lease from its own terms. So its lease might end before
    /// the worker's does, and let old workers in too soon.
    OtherTerms,
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OldGroupRuns => "the group still runs in its old place",
            Self::OldGroupIsBack => {
                "the group runs in its old place again, or the old registry is recovering from data loss"
            }
            Self::OtherTerms => {
                "the request and the guard must have the same interval and partition count"
            }
        })
    }
}

impl core::error::Error for Blocked {}
