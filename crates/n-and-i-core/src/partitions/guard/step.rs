//! The values that the guard returns to its caller.

use core::fmt;

use crate::partitions::messages::Request;
use crate::time::Instant;

/// An action for the caller to perform. `AskNew`, `Register` and `Fail` end the check.
///
/// The enum is exhaustive, because a caller that skipped a step could never finish a check.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Find out whether the old and the new place are one name in one store, and call
    /// [`Guard::handle_comparison`](super::Guard::handle_comparison).
    Compare,
    /// Send this request to the old registry, under the old name, and call
    /// [`Guard::handle_old_answer`](super::Guard::handle_old_answer).
    AskOld(Request),
    /// Wait for at most a sixteenth of an interval, until an old group that has stopped renewing
    /// can be taken over. Then poll the next step. Polling sooner is safe, and leaves the takeover
    /// to a later check.
    SleepUntil(Instant),
    /// An event to log or ignore.
    Report(Progress),
    /// Send this request to the new registry in place of the worker's own, and pass the answer
    /// through [`Guard::handle_new_answer`](super::Guard::handle_new_answer).
    AskNew(Request),
    /// Send the worker's request, a registration of the pairs protocol, to the new registry
    /// unchanged.
    Register,
    /// Fail the worker's request as not executed.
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
    /// The worker has already taken over or holds partitions, but the guard no longer rules out a
    /// lease of an old worker. Retry with backoff.
    OldGroupIsBack,
    /// The guard was created with other terms (interval and partition count) than the worker's
    /// machine. The length of its lease derives from that interval, so it might end before the
    /// worker's lease does, and let old workers in too soon.
    OtherTerms,
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OldGroupRuns => "the group still runs in its old place",
            Self::OldGroupIsBack => {
                "the group runs in its old place again, or the old registry is recovering from data loss"
            }
            Self::OtherTerms => "the request has other terms than the guard, must have the same",
        })
    }
}

impl core::error::Error for Blocked {}
