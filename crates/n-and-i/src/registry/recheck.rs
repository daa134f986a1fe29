//! Decides when a reader checks that its connection still leads to the group's server.
//!
//! After a failover, a worker that is still connected to the former primary notices this because
//! its writes fail. A process that only reads the group's view gets no error, and would see the
//! same outdated view forever. So when a group looks silent, the adapter repeats the read on a new
//! connection. If that read shows an active group, the adapter switches to the new connection.

use std::collections::HashMap;
use std::sync::Mutex;

use n_and_i_core::Instant;
use n_and_i_core::partitions::{Phase, ViewReply, ViewRequest};

use crate::config::Group;
use crate::mutex;

/// The longest pause between two checks, in intervals.
const MAX_PAUSE: u32 = 8;

/// The schedule on which an adapter repeats a read on a new connection.
///
/// After a failover, the former primary refuses writes but keeps answering reads. To a reader that
/// is still connected to it, the group just appears to have gone silent, so the adapter checks on a
/// new connection. But the workers may really have stopped, in which case reconnecting does not
/// help. The checks therefore back off for as long as the group stays silent.
#[derive(Debug, Default)]
pub struct Recheck {
    /// The silent groups, by tag.
    silent: Mutex<HashMap<String, NextCheck>>,
}

/// When a silent group is checked again.
#[derive(Debug, Default)]
struct NextCheck {
    next: Instant,
    /// The pause before `next`, in intervals. It doubles with each check.
    pause: u32,
}

impl Recheck {
    /// Returns whether to repeat `request` on a new connection, given the `reply` from the current
    /// connection. If so, this also schedules the next check.
    pub fn is_due(
        &self,
        now: Instant,
        group: &Group,
        request: &ViewRequest,
        reply: &ViewReply,
    ) -> bool {
        // A reply with only the version has no times, so it shows neither silence nor activity.
        let is_read = matches!(
            request,
            ViewRequest::Read | ViewRequest::Version | ViewRequest::ReadChanges { .. }
        );
        if !is_read || matches!(reply, ViewReply::Version(_)) {
            return false;
        }
        let mut silent = mutex::lock(&self.silent);
        if !Self::is_silent(reply) {
            silent.remove(group.tag());
            return false;
        }
        let backoff = silent.entry(group.tag().into()).or_default();
        if now < backoff.next {
            return false;
        }
        backoff.pause = (2 * backoff.pause).clamp(1, MAX_PAUSE);
        backoff.next = now.saturating_add(backoff.pause * group.interval());
        true
    }

    /// Returns whether a reply shows that the group is missing, or has sent this server no request
    /// for an interval.
    pub fn is_silent(reply: &ViewReply) -> bool {
        match reply {
            // `is_overdue` normally judges a single worker, and allows a member one interval
            // without a request. Passing it the latest request from any worker applies that test to
            // the whole group.
            ViewReply::View(view) | ViewReply::Changes { view, .. } => {
                view.is_overdue(Phase::Member, view.last_request)
            }
            ViewReply::NoGroup | ViewReply::Pairs => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use n_and_i_core::ServerTime;
    use n_and_i_core::partitions::{Terms, View, ViewVersion};

    use super::*;
    use crate::config::Config;

    #[test]
    fn rechecks_of_a_missing_group_back_off_until_it_is_active_again() {
        let recheck = Recheck::default();
        let interval = Duration::from_secs(1);
        let config = Config::new("silent", interval).unwrap();
        let is_due = |second, reply: &ViewReply| {
            let now = Instant::from_elapsed(Duration::from_secs(second));
            recheck.is_due(now, config.group(), &ViewRequest::Read, reply)
        };
        let checks = |seconds: std::ops::Range<u64>| -> Vec<_> {
            seconds.filter(|&second| is_due(second, &ViewReply::NoGroup)).collect()
        };
        assert_eq!(checks(0..30), [0, 1, 3, 7, 15, 23]);
        let terms = Terms::new(interval, 4).unwrap();
        let active = View::new(ViewVersion::of(1), terms, ServerTime::from_micros(1));
        assert!(!is_due(40, &ViewReply::View(Box::new(active))));
        assert_eq!(checks(41..45), [41, 42, 44]);
    }
}
