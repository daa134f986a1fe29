//! Runs a trial: moves a batch, watches it, and moves back what fails.

use alloc::vec::Vec;

use super::{Failover, seconds};
use crate::partitions::PartitionSet;
use crate::placement::diagnostic::Cause;
use crate::placement::incidents::Trial;

impl Failover<'_> {
    /// Moves each partition to the member beside it, as a trial of `suspect`.
    pub(super) fn start_trial(&mut self, suspect: usize, moves: &[(u16, usize)], is_probe: bool) {
        let mut trial =
            Trial { arrived_at: None, size: moves.len(), is_probe, partitions: [].into() };
        for &(partition, to) in moves {
            let home = self.draft.owner(partition).and_then(|it| self.evidence.members.get(it));
            trial.partitions.extend(home.map(|home| (partition, home.id)));
            self.draft.relocate(partition, to, if is_probe { Cause::Load } else { Cause::Failure });
        }
        self.incidents.trials.insert(self.evidence.members[suspect].id, trial);
        self.is_pending = true;
    }

    /// A trial succeeds if at least half of its partitions run to its end.
    pub(super) fn judge_trials(&mut self) {
        for (id, mut trial) in core::mem::take(&mut self.incidents.trials) {
            let failed = self.undo_failures(&mut trial);
            let suspect = self.evidence.indices[&id];
            if trial.is_probe {
                self.retire_probes(suspect, &failed);
            }
            if !trial.partitions.is_empty() && !self.has_ended(suspect, &mut trial) {
                self.incidents.trials.insert(id, trial);
                continue;
            }
            let has_succeeded = 2 * trial.partitions.len() >= trial.size;
            if trial.is_probe {
                self.end_probe(suspect, has_succeeded);
            } else {
                self.end_evacuation(
                    suspect,
                    has_succeeded,
                    &trial.partitions.into_keys().collect(),
                );
            }
        }
    }

    /// Moves the trial's failed partitions back, and returns them.
    fn undo_failures(&mut self, trial: &mut Trial) -> PartitionSet {
        let mut failed = Vec::new();
        trial.partitions.retain(|&partition, home| {
            let owner = self.draft.owner(partition).filter(|it| *it < self.evidence.members.len());
            let Some(owner) = owner else { return false };
            if !self.evidence.members[owner].unhealthy.contains(partition) {
                return true;
            }
            if let Some(&home) = self.evidence.indices.get(home) {
                if self.draft.rooms()[home] > 0 {
                    self.draft.relocate(partition, home, Cause::Failure);
                }
                self.excuse(owner, partition);
            }
            failed.push(partition);
            false
        });
        failed.into_iter().collect()
    }

    fn has_ended(&mut self, suspect: usize, trial: &mut Trial) -> bool {
        let has_arrived = |partition: &u16| {
            let owner = self.draft.owner(*partition).and_then(|it| self.census.members.get(it));
            owner.is_some_and(|it| it.view.partitions.contains(*partition) && !it.view.is_silent)
        };
        if !trial.partitions.keys().all(has_arrived) {
            trial.arrived_at = None;
            return false;
        }
        let length = seconds(self.suspect(suspect).trial_length);
        self.has_elapsed(*trial.arrived_at.get_or_insert(self.now), length)
    }

    /// Suspends balancing during trials, because it would answer each move and each undo with moves of healthy work.
    /// A new member still gets its share. Work that runs despite a failure might not start elsewhere, so it stays too.
    pub(super) fn restrict_balancing(&mut self) {
        for health in &self.evidence.members {
            health.running.iter().for_each(|partition| self.draft.pin(partition));
        }
        if !self.incidents.trials.is_empty() && !self.draft.has_new_worker() {
            self.draft.pin_all();
        }
        for partition in self.incidents.trials.values().flat_map(|it| it.partitions.keys()) {
            self.draft.pin(*partition);
        }
    }
}
