//! Translates between a group and the numeric planner, which knows workers only by index.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec;
use alloc::vec::Vec;

use crate::partitions::PartitionSet;
use crate::placement::census::Census;
use crate::placement::diagnostic::Cause;
use crate::placement::header::Mode;
use crate::placement::plan::{Move, Share};
use crate::placement::planner::{Outcome, Partition, Reason, Worker};
use crate::worker_id::WorkerId;

/// The planner's input: the members in the order of the census, and then the vacancies.
pub(super) struct Draft {
    ids: Vec<WorkerId>,
    pub(super) workers: Vec<Worker>,
    pub(super) partitions: Vec<Partition>,
    /// Each partition's owner before this plan.
    previous: Vec<Option<WorkerId>>,
}

impl Draft {
    pub(super) fn new(census: &Census<'_>) -> Self {
        let partitions = census.partitions();
        let previous = vec![None; partitions.len()];
        let mut draft = Self { ids: Vec::new(), workers: Vec::new(), partitions, previous };
        let shares = previous_shares(census);
        for share in &shares {
            for partition in share.partitions.iter() {
                if let Some(owner) = draft.previous.get_mut(usize::from(partition)) {
                    owner.get_or_insert(share.worker);
                }
            }
        }
        let members: BTreeSet<_> = census.members.iter().map(|it| it.view.id).collect();
        let by_worker: BTreeMap<_, _> = shares.iter().map(|it| (it.worker, it)).collect();
        let mut departed = shares.iter().filter(|it| !members.contains(&it.worker));
        for member in &census.members {
            // A successor inherits the share of one predecessor.
            let share = by_worker.get(&member.view.id).copied().or_else(|| departed.next());
            let before = share.map(|it| it.weight);
            let weight = member.report.weight.map(u32::from).or(before).unwrap_or(1);
            let mut worker = Worker::new(weight);
            (worker.is_new, worker.is_closed) = (before != Some(weight), member.view.is_silent);
            draft.add(member.view.id, worker, share);
        }
        // The latest departures come last, and their vacancies expire last.
        let mut reserved: Vec<_> = departed.rev().take(census.view.vacancies as usize).collect();
        while let Some(share) = reserved.pop() {
            let mut vacancy = Worker::new(share.weight);
            vacancy.is_closed = true;
            draft.add(share.worker, vacancy, Some(share));
        }
        draft
    }

    fn add(&mut self, id: WorkerId, worker: Worker, share: Option<&Share>) {
        for partition in share.iter().flat_map(|it| it.partitions.iter()) {
            if let Some(entry) = self.partitions.get_mut(usize::from(partition))
                && entry.owner.is_none()
            {
                (entry.owner, entry.is_pinned) = (Some(self.ids.len()), worker.is_closed);
            }
        }
        self.ids.push(id);
        self.workers.push(worker);
    }

    pub(super) fn moves(&self, census: &Census<'_>, outcome: &Outcome) -> Vec<Move> {
        let mut causes = vec![Cause::Membership; self.partitions.len()];
        for step in &outcome.moves {
            causes[step.partition] = match step.reason {
                Reason::Avoided => Cause::Failure,
                _ if step.from.is_none() || self.workers[step.to].is_new => Cause::Membership,
                _ => Cause::Load,
            };
        }
        let all = (0..=u16::MAX).zip(&outcome.owners).map(|(partition, owner)| {
            let index = usize::from(partition);
            let (from, to) = (self.previous[index], self.ids[*owner]);
            Move { partition, from, to, cause: causes[index], at: census.view.at }
        });
        all.filter(|it| it.from != Some(it.to)).collect()
    }

    /// Returns the shares, vacancies first, so that departures stay in order.
    pub(super) fn into_shares(self, members: usize, outcome: &Outcome) -> Vec<Share> {
        let mut sets = vec![Vec::new(); self.ids.len()];
        (0..=u16::MAX).zip(&outcome.owners).for_each(|(it, owner)| sets[*owner].push(it));
        let shares = sets.into_iter().enumerate().map(|(index, set)| Share {
            worker: self.ids[index],
            weight: self.workers[index].weight,
            partitions: PartitionSet::from_iter(set),
        });
        let mut shares: Vec<_> = shares.collect();
        shares.rotate_left(members);
        shares
    }
}

/// Returns the stored shares. Without any, rebuilds them from what the workers remember or own.
fn previous_shares(census: &Census<'_>) -> Vec<Share> {
    if !census.plan.shares.is_empty() {
        return census.plan.shares.clone();
    }
    let was_by_count = matches!(census.mode, Some(Mode::ByCount(_)));
    let shares = census.workers().map(|worker| {
        let remembered = worker.report.planned.as_ref().filter(|_| !was_by_count);
        let partitions = remembered.unwrap_or(&worker.view.partitions).clone();
        Share { worker: worker.view.id, weight: worker.weight(), partitions }
    });
    shares.filter(|it| !it.partitions.is_empty()).collect()
}
