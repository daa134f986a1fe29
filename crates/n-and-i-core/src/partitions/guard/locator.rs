//! Decides which registry answers owner lookups during a move.
//!
//! A lookup reads the view. In the old registry, the view may list either the old workers or the
//! guards of the new workers.

use crate::partitions::{Terms, View, ViewReply, ViewVersion};

/// One of the two registries of a move.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Location {
    /// The registry and name that the group moves from.
    Old,
    /// The registry and name that the group moves to.
    New,
}

/// A state machine that decides which registry lists the real owners during a move.
///
/// The new registry already assigns partitions to the new workers while they wait for the old group
/// to end. So until the new workers take over, the new registry's view lists them as the owners,
/// although the old workers are still doing the work.
///
/// Send each view request for an owner lookup to the old registry first, and pass the reply to
/// [`locate`](Self::locate). Send all other view requests, such as those for load balancing,
/// directly to the new registry.
#[derive(Clone, Debug, Default)]
pub struct Locator {
    /// The version of the latest view from the old registry, and who was using the name in that
    /// view. While the version is unchanged, the view need not be read again.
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
    /// Returns which registry's reply the lookup should use.
    ///
    /// - `terms` are the parameters of the new group.
    /// - `reply` is the old registry's reply, or `None` if that request failed.
    /// - `is_waiting` says whether the reader is a worker that [may not own](super::Guard::may_own)
    ///   anything yet. Pass `false` for a gateway, that is, a process that only looks up owners.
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
                // The version has changed, and only the full view can show who uses the name now.
                // So pass on the old registry's reply. The reader will see a version that it does
                // not know, and will then ask for the full view.
                _ => return Location::Old,
            },
            // The old registry replies with changes only if the request names its era. So the
            // reader's cached view must have come from the old registry. If the old group has
            // ended, the reader will see that in the changes, and ask for the whole view.
            Some(ViewReply::Changes { .. }) => return Location::Old,
            _ => Occupant::Nobody,
        };
        match occupant {
            Occupant::OldGroup => Location::Old,
            // The old group may still be running, even though we see nobody: it may use pairs, or
            // its registry may be unreachable. The old registry's reply then names no owner, which
            // is better than the wrong owner that the new registry would name.
            Occupant::Nobody if is_waiting => Location::Old,
            // If guards hold the old name, use the new registry even if this reader is still
            // waiting, because other new workers may already have taken over. If none has, for
            // example after data loss, no harm is done: the worker that the lookup names checks its
            // own lease, and serves nothing.
            Occupant::Guards | Occupant::Nobody => Location::New,
        }
    }
}

impl Occupant {
    /// Returns who uses the name, according to a view of the old registry. `terms` are those of the
    /// new group.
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

/// Returns whether a view lists guards instead of real owners. `own_interval_millis` is the
/// interval that the reader is configured with.
///
/// The store does not mark guards, so they are recognised by their parameters: one partition, and
/// an interval 1 ms longer than the new group's.
///
/// The reader may not know the new group's interval, because a move can change it. We assume that
/// real services use round intervals. So a group with one partition also counts as guards if both
/// of these hold:
///
/// - Its interval is neither a multiple of 10 ms nor the reader's own.
/// - None of its workers has published a note, such as an address. Guards never publish notes.
pub(crate) fn shows_guards(view: &View, own_interval_millis: u32) -> bool {
    let interval = view.terms.interval_millis;
    let is_unusual = interval != own_interval_millis && !interval.is_multiple_of(10);
    let has_notes = || view.workers.iter().any(|worker| worker.note.is_some());
    view.terms.partitions == 1
        && (interval == own_interval_millis.saturating_add(1) || (is_unusual && !has_notes()))
}
