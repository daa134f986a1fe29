//! Decides which registry answers owner lookups during a move.
//!
//! A lookup reads the view. Under the old name, that may list the old workers or the new workers'
//! guards.

use crate::partitions::{Terms, View, ViewReply, ViewVersion};

/// One of the two registries of a move.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Location {
    /// The registry and name that the group moves from.
    Old,
    /// The registry and name that the group moves to.
    New,
}

/// The state machine that finds the real owners during a move.
///
/// The new registry assigns partitions to the new workers while they still wait for the old group
/// to end. So its view is wrong until they take over. Send each request of a lookup to the old
/// registry first, and pass the reply to [`locate`](Self::locate). All other view requests, such as
/// those of load balancing, always use the new registry.
#[derive(Clone, Debug, Default)]
pub struct Locator {
    /// The version of the old registry's latest view, and who that view listed. While the version
    /// is unchanged, the view need not be read again.
    latest: Option<(ViewVersion, Occupant)>,
}

/// Who uses the group's name in the old registry.
#[derive(Clone, Copy, Debug)]
enum Occupant {
    /// The old workers, which still own the partitions.
    OldGroup,
    /// The guards, which keep the old workers out.
    Guards,
    /// No live group with partitions, or the registry did not answer.
    Nobody,
}

impl Locator {
    /// Returns whose reply the lookup gets. `reply` is the old registry's, or `None` if the request
    /// has failed.
    ///
    /// `terms` are those of the new group. `is_waiting` says whether the reader is a worker that
    /// [may not own](super::Guard::may_own) anything yet. It is false for a gateway, which only
    /// looks owners up.
    pub fn locate(
        &mut self,
        terms: Terms,
        reply: Option<&ViewReply>,
        is_waiting: bool,
    ) -> Location {
        let occupant = match reply {
            Some(ViewReply::View(view)) => {
                let occupant = Occupant::of(view, terms);
                self.latest = Some((view.version, occupant));
                occupant
            }
            Some(ViewReply::Version(version)) => match self.latest {
                Some((known, occupant)) if known == *version => occupant,
                // Only the view shows who has the name now. Pass on the old registry's version,
                // which is new to the reader and so makes it ask for the view.
                _ => return Location::Old,
            },
            // The registry knows the reader's era, so the reader's owners are from there. If that
            // group has ended, the reader sees it in the changes, and asks for the whole view.
            Some(ViewReply::Changes { .. }) => return Location::Old,
            _ => Occupant::Nobody,
        };
        match occupant {
            Occupant::OldGroup => Location::Old,
            // The old group may still run, but share by pairs or be unreachable. The old registry's
            // reply then names no owner, which is better than the new registry's wrong one.
            Occupant::Nobody if is_waiting => Location::Old,
            // With guards, a reader that still waits believes the new registry too, because other
            // new workers may have taken over already. If none has, as after data loss, the named
            // worker checks its own lease and serves nothing.
            Occupant::Guards | Occupant::Nobody => Location::New,
        }
    }
}

impl Occupant {
    /// Returns who a view of the old registry lists. `terms` are those of the new group.
    fn of(view: &View, terms: Terms) -> Self {
        if view.has_expired() || view.workers.is_empty() {
            Self::Nobody
        } else if shows_guards(view, terms.interval_millis) {
            Self::Guards
        } else {
            Self::OldGroup
        }
    }
}

/// Returns whether a view lists guards instead of owners, for a reader that is configured with this
/// interval.
///
/// The store does not mark guards, so they are recognized by their parameters: one partition, and
/// an interval 1 ms longer than the new group's.
///
/// A move may change the interval, so the reader's need not be the new group's. Services are
/// assumed to use round intervals. So a group with one partition also counts as guards if its
/// interval is neither a multiple of 10 ms nor the reader's own. The exception is a group in which
/// a worker has published a note (such as its address), which guards never do.
pub(crate) fn shows_guards(view: &View, own_interval_millis: u32) -> bool {
    let interval = view.terms.interval_millis;
    let is_unusual = interval != own_interval_millis && !interval.is_multiple_of(10);
    let has_notes = || view.workers.iter().any(|worker| worker.note.is_some());
    view.terms.partitions == 1
        && (interval == own_interval_millis.saturating_add(1) || (is_unusual && !has_notes()))
}
