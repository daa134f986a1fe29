//! Moves partitions away from workers on which they keep failing.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use super::draft::Draft;
use crate::placement::census::{Census, Worker};
use crate::placement::incidents::{Backoff, Incident, Incidents};
use crate::placement::periods::{Periods, elapsed};
use crate::placement::report::MAX_FAILING;
use crate::worker_id::WorkerId;

/// A partition that has left this many workers is taken to fail everywhere.
const MAX_TRIED: usize = 3;
/// The longest backoff, in report periods.
const MAX_BACKOFF: u32 = 64;
/// Work restarts on a schedule of its own, so a short interval must not shorten the memory of failures below this.
const MIN_MEMORY: Duration = Duration::from_secs(10);

/// Updates the incidents, and restricts the draft by them. Returns whether a first move is about to become due.
pub(super) fn apply(census: &Census<'_>, incidents: &mut Incidents, draft: &mut Draft) -> bool {
    let failover = Failover::new(census, draft);
    failover.update(incidents);
    failover.close_workers(incidents, draft);
    let mut is_pending = false;
    for (partition, incident) in &mut incidents.partitions {
        if let Some(&owner) = failover.failing.get(partition) {
            let is_due = failover.age(incident.backoff) >= failover.delay(incident.backoff);
            is_pending |= !is_due && incident.backoff.count == 0;
            let moves = is_due && failover.has_candidate(incident, owner, draft);
            draft.partitions[usize::from(*partition)].is_pinned = !moves;
            if moves {
                incident.backoff.repeat(failover.now);
                incident.tried.push(failover.ids[owner]);
                failover.quarantine(owner, &mut incidents.quarantines);
            }
        }
        if let Some(entry) = draft.partitions.get_mut(usize::from(*partition)) {
            let is_failing = failover.failing.contains_key(partition);
            let tried = incident.tried.iter().filter_map(|id| failover.indices.get(id).copied());
            entry.avoid = tried.filter(|it| is_failing || entry.owner != Some(*it)).collect();
        }
    }
    is_pending
}

struct Failover {
    now: u64,
    periods: Periods,
    ids: Vec<WorkerId>,
    indices: BTreeMap<WorkerId, usize>,
    /// The partitions that fail on their planned owner, with its index.
    failing: BTreeMap<u16, usize>,
    /// For each member, whether most of its partitions fail.
    is_broken: Vec<bool>,
    /// Whether several members have work, and all of them are broken.
    is_outage: bool,
    /// Whether several members have work, and some of it fails on each. An outage spares idle partitions.
    is_widespread: bool,
}

impl Failover {
    fn new(census: &Census<'_>, draft: &Draft) -> Self {
        let (mut failing, mut is_broken) = (BTreeMap::new(), Vec::new());
        let mut affected = 0;
        let owner = |partition: u16| draft.partitions.get(usize::from(partition))?.owner;
        for (index, member) in census.members.iter().enumerate() {
            let own = || member.failing().filter(|it| !it.is_partial).map(|it| it.partition);
            let reportable = (member.view.partitions.len() as usize).min(MAX_FAILING);
            is_broken.push(2 * own().count() > reportable);
            affected += usize::from(own().next().is_some());
            failing.extend(own().filter(|it| owner(*it) == Some(index)).map(|it| (it, index)));
        }
        let has_work = |it: &&Worker<'_>| !it.view.partitions.is_empty();
        let working = census.members.iter().filter(has_work).count();
        let ids: Vec<_> = census.members.iter().map(|it| it.view.id).collect();
        Self {
            now: census.view.at.as_micros(),
            periods: Periods::new(census.view.terms),
            indices: ids.iter().copied().zip(0..).collect(),
            ids,
            failing,
            is_outage: working > 1 && is_broken.iter().filter(|it| **it).count() == working,
            is_widespread: working > 1 && affected == working,
            is_broken,
        }
    }

    fn age(&self, backoff: Backoff) -> Duration {
        elapsed(backoff.since, self.now)
    }

    fn period(&self) -> Duration {
        self.periods.report.max(MIN_MEMORY)
    }

    /// Returns how long a failing partition stays. Before the first move, the other workers get time to report too.
    fn delay(&self, backoff: Backoff) -> Duration {
        match backoff.count {
            0 => (2 * self.periods.interval).max(Duration::from_secs(2)),
            moves => self.period() * 4_u32.saturating_pow((moves - 1).into()).min(MAX_BACKOFF),
        }
    }

    fn is_quarantined(&self, backoff: Backoff) -> bool {
        let periods = 2_u32.saturating_pow(u32::from(backoff.count) + 1).min(MAX_BACKOFF);
        backoff.count > 0 && self.age(backoff) < self.period() * periods
    }

    /// Opens incidents for new failures, and forgets what is over.
    fn update(&self, incidents: &mut Incidents) {
        let longest = self.period() * MAX_BACKOFF;
        let quarantines = &mut incidents.quarantines;
        quarantines.retain(|id, it| self.indices.contains_key(id) && self.age(*it) < 2 * longest);
        incidents.partitions.retain(|partition, Incident { backoff, tried }| {
            tried.retain(|id| self.indices.contains_key(id) && self.age(*backoff) < longest);
            let is_recent = backoff.count > 0 && self.age(*backoff) < 4 * self.delay(*backoff);
            is_recent || self.failing.contains_key(partition)
        });
        for (partition, &owner) in &self.failing {
            let backoff = Backoff { count: 0, since: self.now };
            let new = Incident { backoff, tried: Vec::new() };
            let incident = incidents.partitions.entry(*partition).or_insert(new);
            if self.is_outage || (self.is_widespread && !self.is_broken[owner]) {
                // Workers recover from an outage up to a restart delay apart. The first must not get everything.
                incident.backoff = Backoff { count: incident.backoff.count.max(2), ..backoff };
            }
        }
    }

    fn close_workers(&self, incidents: &Incidents, draft: &mut Draft) {
        for (index, id) in self.ids.iter().enumerate() {
            let is_quarantined =
                incidents.quarantines.get(id).is_some_and(|it| self.is_quarantined(*it));
            draft.workers[index].is_closed |=
                is_quarantined || (self.is_broken[index] && !self.is_outage);
        }
    }

    fn has_candidate(&self, incident: &Incident, owner: usize, draft: &Draft) -> bool {
        let is_candidate = |(index, id): (usize, &WorkerId)| {
            index != owner && !draft.workers[index].is_closed && !incident.tried.contains(id)
        };
        incident.tried.len() < MAX_TRIED && self.ids.iter().enumerate().any(is_candidate)
    }

    /// A broken worker that has lost its partitions reports no failures, so the plan must remember it.
    fn quarantine(&self, member: usize, quarantines: &mut BTreeMap<WorkerId, Backoff>) {
        if self.is_broken[member] {
            let entry = quarantines.entry(self.ids[member]);
            let backoff = entry.or_insert(Backoff { count: 0, since: self.now });
            if !self.is_quarantined(*backoff) {
                backoff.repeat(self.now);
            }
        }
    }
}
