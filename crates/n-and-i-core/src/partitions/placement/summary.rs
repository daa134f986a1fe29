//! Summarises a group's loads, failures and moves from its view, for `n-and-i inspect` to display.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::census::{Census, DecodedWorker};
use super::diagnostic::ByCount;
use super::header::{Header, Mode};
use super::plan::Move;
use super::planner::{self, Partition};
use super::report::{Failing, Unit};
use crate::partitions::{PartitionSet, Phase, View};
use crate::worker_id::WorkerId;

/// A group's placement, for operators. Loads are smoothed, and per second.
#[derive(Clone, PartialEq, Debug, Default)]
#[non_exhaustive]
#[doc(hidden)]
pub struct Summary {
    /// Whether the group follows a plan.
    pub is_planned: bool,
    /// Why the group has fallen back to giving each member the same number of partitions. It is
    /// `None` if the group follows a plan, if no member has load balancing turned on, or if no
    /// planner has made a decision yet.
    pub by_count: Option<ByCount>,
    /// Every worker, members first.
    pub workers: Vec<WorkerLoad>,
    /// The partitions that have any load, heaviest first.
    pub hottest: Vec<PartitionLoad>,
    /// The partitions whose work keeps failing, with their owners.
    pub failing: Vec<(WorkerId, Failing)>,
    /// The latest 32 moves, newest first.
    pub moves: Vec<Move>,
    /// How many partitions stay unowned because of the members'
    /// [limits](WorkerLoad::max_partitions).
    pub without_room: u32,
}

/// One worker in a [`Summary`].
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
#[doc(hidden)]
pub struct WorkerLoad {
    /// The worker.
    pub id: WorkerId,
    /// The worker's relative capacity, if it has load balancing turned on.
    pub weight: Option<u32>,
    /// The most partitions that the worker takes, if it has a limit.
    pub max_partitions: Option<u32>,
    /// The load of the partitions that the worker owns.
    pub load: f64,
    /// The load that the worker would have if the members shared the group's load in proportion to
    /// their weights. Zero for a standby, and for a worker that is leaving.
    pub fair_share: f64,
    /// The partitions that the plan assigns to the worker, if the group follows a plan.
    pub planned: Option<PartitionSet>,
    /// Whether the worker [has slowed down](super::Diagnostic::SlowedDown).
    pub is_slow: bool,
    /// Whether the worker has reported any recorded load since it started.
    ///
    /// If it has not, but other workers have, its [`load`](Self::load) is not a real measurement.
    /// That value is then either zero, or the load that its partitions had on other workers.
    pub has_recorded_load: bool,
}

/// One partition in a [`Summary`].
#[derive(Clone, Copy, PartialEq, Debug)]
#[non_exhaustive]
#[doc(hidden)]
pub struct PartitionLoad {
    /// The partition.
    pub partition: u16,
    /// The current owner.
    pub owner: Option<WorkerId>,
    /// The partition's load.
    pub load: f64,
    /// Whether this load alone, not counting bursts, exceeds every worker's fair share by over
    /// 10 %.
    pub is_too_hot: bool,
}

impl Summary {
    /// Builds the summary from a view, the registry's snapshot of the group. A damaged plan is
    /// ignored, and so is any damaged note that a worker has published.
    pub fn of(view: &View) -> Self {
        let mut census = Census::of(view);
        let mode = if census.members.iter().all(|member| member.report.weight.is_none()) {
            // No member publishes a weight, so none has load balancing turned on, and nobody
            // updates the stored plan. Any stored plan is left over from before load balancing was
            // turned off. Ignore it, because its loads and moves are outdated.
            census.plan = super::plan::Plan::default();
            None
        } else if census.is_too_large() {
            Some(Mode::ByCount(ByCount::TooLarge))
        } else {
            census.mode
        };
        let partitions = census.partitions();
        let is_planned = mode == Some(Mode::Planned);
        let failing = census
            .workers()
            .flat_map(|worker| worker.failing().map(|failure| (worker.view.id, failure.clone())));
        Self {
            is_planned,
            by_count: if let Some(Mode::ByCount(reason)) = mode { Some(reason) } else { None },
            workers: workers(&census, &partitions, is_planned),
            hottest: hottest(&census, &partitions),
            failing: failing.collect(),
            without_room: without_room(&census, is_planned),
            moves: census.plan.moves,
        }
    }
}

/// Returns how many partitions are unowned because members have reached their limits.
///
/// If the group follows a plan, the plan's header contains that number. If it shares by count, the
/// registry gives each member a target number of partitions without regard to the member's limit,
/// and any partitions above the limit stay unowned. In both cases the number may be outdated, so it
/// is capped at the number of partitions that are unowned now.
fn without_room(census: &Census<'_>, is_planned: bool) -> u32 {
    let beyond_limit = |member: &DecodedWorker<'_>| {
        Some(member.view.target?.saturating_sub(member.report.max_partitions?.get()))
    };
    let count = if is_planned {
        Header::decode(&census.view.plan.text).without_room
    } else {
        census.members.iter().filter_map(beyond_limit).fold(0, u32::saturating_add)
    };
    count.min(census.view.free.len())
}

/// Returns each worker's line of the summary, members first. `partitions` has the loads, by
/// partition number.
fn workers(census: &Census<'_>, partitions: &[Partition], is_planned: bool) -> Vec<WorkerLoad> {
    let weights: f64 = census.members.iter().map(|member| f64::from(member.weight())).sum();
    // The fair load per unit of weight.
    let level = partitions.iter().map(|partition| partition.load.rate()).sum::<f64>() / weights;
    let summarize = |worker: &DecodedWorker<'_>| {
        let owned = worker
            .view
            .partitions
            .iter()
            .filter_map(|partition| partitions.get(usize::from(partition)));
        let is_member = worker.view.phase == Phase::Member;
        WorkerLoad {
            id: worker.view.id,
            weight: worker.report.weight.map(u32::from),
            max_partitions: worker.report.max_partitions.map(u32::from),
            load: owned.fold(0.0, |sum, partition| sum + partition.load.rate()),
            fair_share: if is_member { level * f64::from(worker.weight()) } else { 0.0 },
            planned: if is_planned {
                worker.part.as_ref().map(|part| part.partitions.clone())
            } else {
                None
            },
            is_slow: is_planned && is_member && census.plan.baselines.is_slow(worker.view.id),
            has_recorded_load: worker.report.unit == Unit::Recorded,
        }
    };
    census.workers().map(summarize).collect()
}

/// Returns the partitions that have any load, heaviest first.
fn hottest(census: &Census<'_>, partitions: &[Partition]) -> Vec<PartitionLoad> {
    let members = census.members.iter().map(|member| planner::Worker::new(member.weight()));
    let too_hot = planner::too_hot(&members.collect::<Vec<_>>(), partitions);
    let workers = census.view.workers.iter();
    let owners: BTreeMap<_, _> = workers
        .flat_map(|worker| worker.partitions.iter().map(|partition| (partition, worker.id)))
        .collect();
    let all = (0..=u16::MAX).zip(partitions).map(|(partition, entry)| PartitionLoad {
        partition,
        owner: owners.get(&partition).copied(),
        load: entry.load.rate(),
        is_too_hot: too_hot.binary_search(&partition.into()).is_ok(),
    });
    let mut loaded: Vec<_> = all.filter(|partition| partition.load > 0.0).collect();
    loaded.sort_by(|a, b| b.load.total_cmp(&a.load));
    loaded
}
