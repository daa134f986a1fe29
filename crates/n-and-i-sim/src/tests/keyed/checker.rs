//! Decides whether the history of one key is linearizable, and whether its answers are durable.
//!
//! In general that takes a search through all orders of the calls. Here a value is a log, and each
//! update appends the id of its call, so a value spells out the order of the updates behind it. A
//! history is then linearizable exactly if
//!
//! 1. of any two answers, one is a prefix of the other;
//! 2. a log holds only updates that have begun, each once, and none that is known to have failed;
//! 3. no answer is shorter than one that was given before its call began.
//!
//! To see why, order the updates as in the longest answer, and put each read behind the last
//! update that it shows. By 1, that order explains every answer. By 2, an update stands behind all
//! answers that were given before it began, and by 3, so does a read. An update that is cancelled
//! or in doubt has no end, so it may take effect at any later time, or never.
//!
//! In place of 1, the checker demands more: an answer is a prefix of the stored log, from the
//! moment it is given and for ever.

use std::collections::BTreeSet;

/// Numbers the calls on one key.
pub(super) type CallId = usize;
/// The value of a key: the updates that have changed it, in order.
pub(super) type Log = Vec<CallId>;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Violation {
    #[error("not stored: the answer to call {0} shows a value that is not in the storage")]
    NotStored(CallId),
    #[error("lost write: a save removes update {0}, which an answer has shown")]
    LostWrite(CallId),
    #[error("stale answer: call {call} misses update {missed}, which was shown before it began")]
    Stale { call: CallId, missed: CallId },
    #[error("false failure: update {0} is stored, but its caller is told that it is not")]
    FalseFailure(CallId),
    #[error("false success: the answer to update {0} does not end with that update")]
    FalseSuccess(CallId),
    #[error("applied twice: update {0}")]
    AppliedTwice(CallId),
    #[error("invented: {0} is stored, but no such update has begun")]
    Invented(CallId),
}

/// Takes the events of one key in the order of real time.
#[derive(Default)]
pub(super) struct Checker {
    calls: Vec<Call>,
    stored: Log,
    /// The length of the longest answer so far.
    shown: usize,
    /// How much of the log a call that begins now must see. It lags behind `shown` only after
    /// [`Checker::excuse_open_calls`].
    required: usize,
    /// Calls with a lower id may have overlapped with a second owner, so their answers do not raise
    /// `required`.
    first_binding: CallId,
}

struct Call {
    /// The checker's `required` when the call began.
    required: usize,
    is_update: bool,
    has_failed: bool,
}

impl Checker {
    pub(super) fn stored(&self) -> &Log {
        &self.stored
    }

    /// Returns how much of the log a call that begins now must see.
    pub(super) fn required(&self) -> usize {
        self.required
    }

    pub(super) fn begin_read(&mut self) -> CallId {
        self.begin(false)
    }

    pub(super) fn begin_update(&mut self) -> CallId {
        self.begin(true)
    }

    fn begin(&mut self, is_update: bool) -> CallId {
        self.calls.push(Call { required: self.required, is_update, has_failed: false });
        self.calls.len() - 1
    }

    /// Records that the key may have two owners now. Each answers reads from its own memory, so
    /// later reads may miss what the calls so far show. All other rules still hold.
    pub(super) fn excuse_open_calls(&mut self) {
        self.first_binding = self.calls.len();
    }

    /// Records that the storage has replaced its value.
    pub(super) fn store(&mut self, log: Log) -> Result<(), Violation> {
        let kept = self.stored.iter().zip(&log).take_while(|(old, new)| old == new).count();
        if kept < self.shown {
            return Err(Violation::LostWrite(self.stored[kept]));
        }
        let mut added = BTreeSet::new();
        for &id in &log[kept..] {
            let call = self.calls.get(id).filter(|call| call.is_update);
            if call.ok_or(Violation::Invented(id))?.has_failed {
                return Err(Violation::FalseFailure(id));
            }
            if log[..kept].contains(&id) || !added.insert(id) {
                return Err(Violation::AppliedTwice(id));
            }
        }
        self.stored = log;
        Ok(())
    }

    /// Records that a caller has seen `log`: from a read, a watch, or a closure that rejected it.
    pub(super) fn show(&mut self, call: CallId, log: &[CallId]) -> Result<(), Violation> {
        if !self.stored.starts_with(log) {
            return Err(Violation::NotStored(call));
        }
        if log.len() < self.calls[call].required {
            return Err(Violation::Stale { call, missed: self.stored[log.len()] });
        }
        self.shown = self.shown.max(log.len());
        if call >= self.first_binding {
            self.required = self.required.max(log.len());
        }
        Ok(())
    }

    /// Records that an update has succeeded, and has left the value at `log`.
    pub(super) fn acknowledge(&mut self, call: CallId, log: &[CallId]) -> Result<(), Violation> {
        if log.last() != Some(&call) {
            return Err(Violation::FalseSuccess(call));
        }
        self.show(call, log)
    }

    /// Records that a caller is told that its update is not stored, and never will be.
    pub(super) fn deny(&mut self, call: CallId) -> Result<(), Violation> {
        self.calls[call].has_failed = true;
        if self.stored.contains(&call) { Err(Violation::FalseFailure(call)) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a checker on which the updates `0..count` have begun.
    fn with_updates(count: usize) -> Checker {
        let mut checker = Checker::default();
        for _ in 0..count {
            checker.begin_update();
        }
        checker
    }

    #[test]
    fn concurrent_calls_may_take_effect_in_any_order() -> Result<(), Violation> {
        let mut checker = with_updates(2);
        let read = checker.begin_read();
        checker.store(vec![1, 0])?;
        checker.acknowledge(0, &[1, 0])?;
        checker.acknowledge(1, &[1])?;
        checker.show(read, &[])
    }

    #[test]
    fn reads_may_miss_an_unacknowledged_update_only_until_a_read_has_seen_it()
    -> Result<(), Violation> {
        let mut checker = with_updates(1);
        checker.store(vec![0])?;
        for log in [&[][..], &[0]] {
            let read = checker.begin_read();
            checker.show(read, log)?;
        }
        let call = checker.begin_read();
        assert_eq!(checker.show(call, &[]), Err(Violation::Stale { call, missed: 0 }));
        Ok(())
    }

    #[test]
    fn a_read_must_see_what_was_acknowledged_before_it() -> Result<(), Violation> {
        let mut checker = with_updates(2);
        checker.store(vec![0, 1])?;
        checker.acknowledge(1, &[0, 1])?;
        let call = checker.begin_read();
        assert_eq!(checker.show(call, &[0]), Err(Violation::Stale { call, missed: 1 }));
        Ok(())
    }

    #[test]
    fn an_update_must_be_stored_before_it_is_acknowledged() -> Result<(), Violation> {
        let mut checker = with_updates(2);
        assert_eq!(checker.acknowledge(0, &[0]), Err(Violation::NotStored(0)));
        checker.store(vec![0, 1])?;
        assert_eq!(checker.acknowledge(1, &[1]), Err(Violation::NotStored(1)));
        assert_eq!(checker.acknowledge(1, &[0]), Err(Violation::FalseSuccess(1)));
        Ok(())
    }

    #[test]
    fn a_save_must_not_drop_or_reorder_acknowledged_updates() -> Result<(), Violation> {
        let mut checker = with_updates(2);
        checker.store(vec![0])?;
        checker.acknowledge(0, &[0])?;
        for log in [vec![], vec![1], vec![1, 0]] {
            assert_eq!(checker.store(log), Err(Violation::LostWrite(0)));
        }
        Ok(())
    }

    #[test]
    fn an_update_reported_as_failed_must_never_be_stored() -> Result<(), Violation> {
        let mut checker = with_updates(2);
        checker.store(vec![0])?;
        checker.deny(1)?;
        assert_eq!(checker.store(vec![0, 1]), Err(Violation::FalseFailure(1)));
        assert_eq!(checker.deny(0), Err(Violation::FalseFailure(0)));
        Ok(())
    }

    #[test]
    fn storing_an_update_twice_or_one_that_nobody_sent_is_a_violation() -> Result<(), Violation> {
        let mut checker = with_updates(2);
        let read = checker.begin_read();
        checker.store(vec![0])?;
        assert_eq!(checker.store(vec![0, 0]), Err(Violation::AppliedTwice(0)));
        assert_eq!(checker.store(vec![0, 1, 1]), Err(Violation::AppliedTwice(1)));
        assert_eq!(checker.store(vec![0, read]), Err(Violation::Invented(read)));
        assert_eq!(checker.store(vec![0, 9]), Err(Violation::Invented(9)));
        Ok(())
    }

    #[test]
    fn while_two_owners_overlap_a_stale_read_is_allowed_but_a_lost_write_is_not()
    -> Result<(), Violation> {
        let mut checker = with_updates(2);
        checker.store(vec![0])?;
        checker.excuse_open_calls();
        checker.acknowledge(0, &[0])?;
        let read = checker.begin_read();
        checker.show(read, &[])?;
        assert_eq!(checker.store(vec![1]), Err(Violation::LostWrite(0)));
        Ok(())
    }
}
