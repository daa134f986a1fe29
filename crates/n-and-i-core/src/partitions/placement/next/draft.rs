//! The working copy of the next plan.
//!
//! The numeric planner identifies workers only by index, and knows nothing about their history. A
//! draft translates between worker ids and those indices. It also starts from the previous plan, so
//! that few partitions move:
//!
//! - A member keeps its *share*, the partitions that the previous plan assigned to it.
//! - A new member inherits the whole share of one departed member, so that a rolling update moves
//!   each partition only once.
//! - A vacancy, which is a departed member's place that is held for a successor, keeps its share
//!   too.

mod limits;
mod relocation;

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use crate::partitions::PartitionSet;
use crate::partitions::placement::census::Census;
use crate::partitions::placement::diagnostic::Cause;
use crate::partitions::placement::header::Mode;
use crate::partitions::placement::plan::{Move, PlannedShare};
use crate::partitions::placement::planner::{self, Outcome, Partition, Worker};
use crate::worker_id::WorkerId;

/// The input for the numeric planner. Its workers are the group's members, in the same order as in
/// the [`Census`], followed by the vacancies.
pub(super) struct Draft {
    /// The id of each entry in `workers`. A vacancy has the id of the departed member, or a
    /// placeholder if that member is unknown.
    ids: Vec<WorkerId>,
    pub(super) workers: Vec<Worker>,
    /// Each worker's `is_new` flag as it was when the draft began. It is saved here because the end
    /// of a probation also sets `is_new`, and that must not be mistaken for a change of membership.
    has_joined: Vec<bool>,
    /// The most partitions that each worker can have.
    limits: Vec<usize>,
    /// Each partition's load, and its owner so far as an index into `workers`.
    pub(super) partitions: Vec<Partition>,
    /// Each partition's owner before this plan.
    previous: Vec<Option<WorkerId>>,
    /// Whether any member is new, meaning that it had no share in the previous plan.
    ///
    /// Unlike a worker's `is_new` flag, this also covers a successor that inherits its
    /// predecessor's share and has the same weight.
    pub(super) has_newcomer: bool,
    /// Each partition's fraction of the group's work.
    costs: Vec<f64>,
    /// The partitions that were moved before the numeric planner runs, by the rules for failing
    /// work and slow workers, each with the cause of its move.
    relocated: BTreeMap<u16, Cause>,
}

impl Draft {
    /// Starts a draft from the previous plan. A partition is left without an owner for now if no
    /// member or vacancy takes it over, or if keeping it would exceed its member's limit.
    pub(super) fn new(census: &Census<'_>) -> Self {
        let partitions = census.partitions();
        let previous = vec![None; partitions.len()];
        let mut draft = Self {
            ids: Vec::new(),
            workers: Vec::new(),
            has_joined: Vec::new(),
            limits: Vec::new(),
            has_newcomer: false,
            costs: planner::fractions(&partitions),
            partitions,
            previous,
            relocated: BTreeMap::new(),
        };
        let shares = previous_shares(census);
        for share in &shares {
            for partition in share.partitions.iter() {
                if let Some(owner) = draft.previous.get_mut(usize::from(partition)) {
                    owner.get_or_insert(share.worker);
                }
            }
        }
        let departed = draft.add_members(census, &shares);
        draft.add_vacancies(census.view.vacancies as usize, &departed);
        draft.apply_limits(census);
        draft
    }

    /// Adds the members to the draft. Each keeps its previous share, and a member without one
    /// inherits the share of a departed member, if there is any. Returns the departed members'
    /// shares that nobody has inherited.
    fn add_members<'a>(
        &mut self,
        census: &Census<'_>,
        shares: &'a [PlannedShare],
    ) -> Vec<&'a PlannedShare> {
        let mut left: BTreeMap<_, _> = shares.iter().map(|share| (share.worker, share)).collect();
        let mut own: Vec<_> =
            census.members.iter().map(|member| left.remove(&member.view.id)).collect();
        self.has_newcomer = own.iter().any(Option::is_none);
        // The registry may already have granted a successor some of its predecessor's partitions.
        // In that case, let the successor inherit the share that contains them. If it inherited any
        // other share, those partitions would have to move a second time.
        for (share, member) in own.iter_mut().zip(&census.members) {
            if share.is_none()
                && let Some(owned) = member.view.partitions.last()
                && let Some(Some(predecessor)) = self.previous.get(usize::from(owned))
            {
                *share = left.remove(predecessor);
            }
        }
        let mut departed = shares.iter().filter(|share| left.contains_key(&share.worker));
        for (share, member) in own.into_iter().zip(&census.members) {
            let share = share.or_else(|| departed.next());
            let before = share.map(|share| share.weight);
            let weight = member.report.weight.map(u32::from).or(before).unwrap_or(1);
            let mut worker = Worker::new(weight);
            worker.is_new = before != Some(weight);
            // A member that is overdue with its renewals may have crashed, so close it to further
            // partitions.
            worker.is_closed = member.view.is_silent;
            self.add(member.view.id, worker, share);
        }
        departed.collect()
    }

    /// Reserves a share for each of `count` vacancies. If there is any vacancy, this also pins all
    /// partitions that have an owner, so that balancing is suspended until the vacancies are filled
    /// or have expired.
    fn add_vacancies(&mut self, count: usize, departed: &[&PlannedShare]) {
        // `departed` is in the order of departure. If there are fewer vacancies than departed
        // members, the oldest vacancies have expired, so keep only the last `count` shares.
        for share in &departed[departed.len().saturating_sub(count)..] {
            let mut vacancy = Worker::new(share.weight);
            vacancy.is_closed = true;
            self.add(share.worker, vacancy, Some(share));
        }
        // There may also be more vacancies than the plan has departed members, for example if the
        // plan was rebuilt after they left. Give each remaining vacancy a placeholder id, so that
        // the planner reserves some of the unowned partitions for it.
        let weight = self.workers.first().map_or(1, |worker| worker.weight);
        for index in departed.len()..count {
            self.add(WorkerId::from_u128(index as u128), Worker::new(weight), None);
        }
        if count > 0 {
            self.pin_all();
        }
    }

    /// Appends a worker to the draft, and gives it the partitions of `share`, except any that an
    /// earlier share has already claimed.
    ///
    /// If the worker is closed to further partitions, its own partitions are pinned to it. At this
    /// stage, the only closed workers are vacancies and members that are overdue with their
    /// renewals.
    fn add(&mut self, id: WorkerId, worker: Worker, share: Option<&PlannedShare>) {
        for partition in share.iter().flat_map(|share| share.partitions.iter()) {
            if let Some(entry) = self.partitions.get_mut(usize::from(partition))
                && entry.owner.is_none()
            {
                entry.owner = Some(self.ids.len());
                entry.is_pinned = worker.is_closed;
            }
        }
        self.ids.push(id);
        self.has_joined.push(worker.is_new);
        self.workers.push(worker);
    }

    /// Returns the partitions whose owner differs from the previous plan, each with its cause.
    pub(super) fn moves(&self, census: &Census<'_>, outcome: &Outcome) -> Vec<Move> {
        // The default cause is a change of membership, with two exceptions. If the planner has
        // taken a partition from one worker and given it to another that has not just joined, the
        // cause is load. And a move that was made before the planner ran already has its cause in
        // `relocated`.
        let mut causes = vec![Cause::Membership; self.partitions.len()];
        for step in outcome.moves.iter().filter(|step| step.from.is_some()) {
            if !self.has_joined[step.to] {
                causes[step.partition] = Cause::Load;
            }
        }
        for (partition, cause) in &self.relocated {
            causes[usize::from(*partition)] = *cause;
        }
        let all = (0..=u16::MAX).zip(&outcome.owners).filter_map(|(partition, owner)| {
            let index = usize::from(partition);
            let from = self.previous[index];
            let to = *self.ids.get(*owner)?;
            Some(Move { partition, from, to, cause: causes[index], at: census.view.at })
        });
        all.filter(|change| change.from != Some(change.to)).collect()
    }

    /// Returns the shares for the new plan. `members` is the number of members, which come first
    /// among the draft's workers and are followed by the vacancies.
    ///
    /// The result has the opposite order, with the vacancies first. A member that leaves later is
    /// therefore listed after them, and the next draft finds the departed members in the order in
    /// which they left.
    pub(super) fn into_shares(self, members: usize, outcome: &Outcome) -> Vec<PlannedShare> {
        let mut sets = vec![Vec::new(); self.ids.len()];
        for (partition, owner) in (0..=u16::MAX).zip(&outcome.owners) {
            if let Some(set) = sets.get_mut(*owner) {
                set.push(partition);
            }
        }
        let shares = sets.into_iter().enumerate().map(|(index, set)| PlannedShare {
            worker: self.ids[index],
            weight: self.workers[index].weight,
            partitions: PartitionSet::from_iter(set),
        });
        let mut shares: Vec<_> = shares.collect();
        shares.rotate_left(members);
        shares
    }
}

/// Returns the shares of the stored plan. If it has none, rebuilds them from the planned partitions
/// that the workers list in their notes, or from the partitions that they own.
fn previous_shares(census: &Census<'_>) -> Vec<PlannedShare> {
    if !census.plan.shares.is_empty() {
        return census.plan.shares.clone();
    }
    // Each worker's note lists the partitions that the plan assigned to it, so a lost plan can be
    // rebuilt from the notes. But if the group has since fallen back to sharing by count, those
    // lists are outdated, and it is better to start from what the workers own.
    let was_by_count = matches!(census.mode, Some(Mode::ByCount(_)));
    let shares = census.workers().map(|worker| {
        let remembered = if was_by_count { None } else { worker.report.planned.as_ref() };
        let partitions = remembered.unwrap_or(&worker.view.partitions).clone();
        PlannedShare { worker: worker.view.id, weight: worker.weight(), partitions }
    });
    shares.filter(|share| !share.partitions.is_empty()).collect()
}
