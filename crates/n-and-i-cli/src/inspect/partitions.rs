//! Interprets the library's view of a lease table.

mod addresses;
mod analysis;
mod limits;
mod silence;
mod stalls;
mod summary;
mod symptoms;
mod unsaved;

use std::time::Duration;

use n_and_i::Terms;
use n_and_i::partitions::{self, PartitionSet, Phase, View, WorkerView};
use n_and_i_core::partitions::placement::{Note, Summary};

use self::symptoms::Symptom;
use crate::inspect::group::RECENT;
use crate::inspect::report::{Member, Ownerless, OwnerlessReason};

pub(super) use self::silence::{AnswerNumbers, Silence};
pub(super) use self::symptoms::Symptoms;

/// A snapshot of the lease table.
#[derive(Debug)]
pub(super) struct Leases {
    view: View,
    summary: Summary,
    /// Whether some worker was marked as silent only because of the early estimate in [`silence`].
    /// That worker may in fact have sent a request less than an interval ago.
    has_early_suspect: bool,
}

impl Leases {
    pub(super) fn new(view: View) -> Self {
        Self { summary: Summary::of(&view), view, has_early_suspect: false }
    }

    pub(super) fn terms(&self) -> Terms {
        public_terms(self.view.terms)
    }

    /// Returns the parameters of refused workers that may still be running.
    pub(super) fn refused(&self) -> Vec<Terms> {
        self.view.refused.iter().copied().map(public_terms).collect()
    }

    /// Returns the server's time in microseconds.
    fn now(&self) -> u64 {
        self.view.at.as_micros()
    }

    fn micros(&self) -> u64 {
        self.terms().interval_millis() * 1000
    }

    fn with(&self, phase: Phase) -> impl Iterator<Item = &WorkerView> {
        self.view.workers.iter().filter(move |worker| worker.phase == phase)
    }

    /// How many workers share the partitions.
    pub(super) fn size(&self) -> u64 {
        self.with(Phase::Member).count() as u64
    }

    /// Returns whether all workers have left or have long been silent, so that the next worker to
    /// join starts a new table.
    pub(super) fn is_expired(&self) -> bool {
        self.view.workers.is_empty()
            || self.now().saturating_sub(self.view.last_request.as_micros()) > 12 * self.micros()
    }

    /// Returns whether no worker has partitions yet.
    pub(super) fn is_starting(&self) -> bool {
        !self.view.unknown.is_empty()
            && self.view.workers.iter().all(|worker| worker.partitions.is_empty())
    }

    /// Returns whether every partition has a live owner and no partition has yet to move.
    pub(super) fn is_settled(&self) -> bool {
        let is_at_target = |worker: &WorkerView| match worker.phase {
            Phase::Standby => true,
            Phase::Member => self.has_its_share(worker) && !worker.is_silent,
            Phase::Leaving => is_drained(worker),
        };
        self.ownerless().is_empty() && self.view.workers.iter().all(is_at_target)
    }

    fn has_its_share(&self, worker: &WorkerView) -> bool {
        match self.planned(worker.id) {
            Some(planned) => *planned == worker.partitions,
            None => worker.target == Some(worker.partitions.len()),
        }
    }

    /// Returns how many partitions the worker must release.
    fn surplus(&self, worker: &WorkerView) -> u32 {
        let owned = &worker.partitions;
        match self.planned(worker.id) {
            Some(planned) => {
                owned.iter().map(|partition| u32::from(!planned.contains(partition))).sum()
            }
            None => worker.target.map_or(0, |target| owned.len().saturating_sub(target)),
        }
    }

    /// Returns the numbers of the recent closed intervals in which the group is known to have had
    /// its current size. These are the intervals since a partition last moved.
    pub(super) fn intervals_at_current_size(&self) -> Vec<u64> {
        let open = self.now() / self.micros();
        let size = self.size();
        let is_certain = self.is_settled()
            && self.terms().partitions().is_some_and(|all| size <= all.unsigned_abs().into());
        let latest = self
            .view
            .workers
            .iter()
            .map(|worker| granted_millis(worker) / self.terms().interval_millis())
            .max();
        let since = if is_certain { latest.unwrap_or(open) } else { open };
        (since.max(open.saturating_sub(RECENT as u64))..open).collect()
    }

    fn members(&self, symptoms: &Symptoms) -> Vec<Member> {
        let owners =
            (1..).zip(&self.view.workers).filter(|(_, worker)| worker.phase != Phase::Standby);
        let mut members: Vec<_> = owners
            .map(|(place, worker)| Member {
                place,
                name: name(worker),
                address: address(worker),
                for_ms: if worker.partitions.is_empty() {
                    None
                } else {
                    (self.now() / 1000).checked_sub(granted_millis(worker))
                },
                partitions: list(&worker.partitions),
                is_spare: !is_drained(worker)
                    && self
                        .planned(worker.id)
                        .map_or(worker.target == Some(0), PartitionSet::is_empty),
                leaves: worker.phase == Phase::Leaving && !is_drained(worker),
                is_drained: is_drained(worker),
                gives: self.surplus(worker),
                share: self.share_of(worker),
                is_silent: symptoms.is_confirmed(Symptom::Silent(worker.id)),
            })
            .collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        members
    }

    /// The names of the workers that stand by.
    pub(super) fn standing_by(&self) -> Vec<String> {
        let waiting = self.with(Phase::Standby).filter(|worker| !worker.is_silent);
        let mut names: Vec<_> = waiting.map(name).collect();
        names.sort();
        names
    }

    pub(super) fn ownerless(&self) -> Vec<Ownerless> {
        let free = if self.view.vacancies > 0 {
            OwnerlessReason::PlaceKept
        } else if self.summary.without_room > 0 {
            OwnerlessReason::NoRoom
        } else {
            OwnerlessReason::Free
        };
        let missing = self.missing();
        let all = [
            (&self.view.unknown, OwnerlessReason::PerhapsLeased),
            (&self.view.free, free),
            (&missing, OwnerlessReason::Missing),
        ];
        let some = all.into_iter().filter(|(partitions, _)| !partitions.is_empty());
        some.map(|(partitions, reason)| Ownerless { partitions: list(partitions), reason })
            .collect()
    }

    /// Returns the partitions that the table does not list anywhere: not under a worker, not as
    /// free, and not as possibly leased from an earlier era.
    fn missing(&self) -> PartitionSet {
        let View { terms, workers, free, unknown, .. } = &self.view;
        let listed = workers.iter().map(|worker| &worker.partitions).chain([free, unknown]);
        listed.fold(PartitionSet::all(terms.partitions), |rest, set| rest.difference(set))
    }
}

fn public_terms(terms: partitions::Terms) -> Terms {
    let count = i32::try_from(terms.partitions).ok().filter(|&count| count > 0);
    Terms::new(Duration::from_millis(terms.interval_millis.into()), count)
}

/// Returns whether the worker has been drained. It may have gone silent since then.
///
/// A worker that shuts down is in the same phase, but it is removed from the table when it releases
/// its last partition. A drained worker stays in the table.
fn is_drained(worker: &WorkerView) -> bool {
    worker.phase == Phase::Leaving && worker.partitions.is_empty()
}

fn name(worker: &WorkerView) -> String {
    worker.name.clone().unwrap_or_default()
}

fn address(worker: &WorkerView) -> Option<String> {
    Note::decode(worker.note.as_ref()?.text()).address
}

/// Returns the time of the worker's latest grant, which its fencing token records.
fn granted_millis(worker: &WorkerView) -> u64 {
    u64::try_from(worker.token).unwrap_or(0)
}

fn list(partitions: &PartitionSet) -> Vec<i32> {
    partitions.iter().map(i32::from).collect()
}
