//! Runs a trial: moves a batch of partitions, watches it, and moves back what fails.
//!
//! Workers report failures, but not successes. So a partition passes its trial if it stays on its
//! new worker (the *target*) for the length of the trial without a failure being reported.
//!
//! Each trial tests one worker, the *suspect*. There are two kinds: an evacuation moves failing
//! work away from the suspect, and a probe moves healthy work to it. They differ only in the
//! direction of the move, and in what happens after the result is known.

use alloc::vec::Vec;

use super::{Failover, seconds};
use crate::partitions::PartitionSet;
use crate::partitions::placement::diagnostic::Cause;
use crate::partitions::placement::incidents::Trial;

impl Failover<'_> {
    /// Starts a trial of the member `suspect`. Each of the `moves` is a partition and its target.
    /// The trial remembers the partition's present owner, so that the move can be undone.
    pub(super) fn start_trial(&mut self, suspect: usize, moves: &[(u16, usize)], is_probe: bool) {
        let mut trial =
            Trial { arrived_at: None, size: moves.len(), is_probe, partitions: [].into() };
        for &(partition, to) in moves {
            let home =
                self.draft.owner(partition).and_then(|owner| self.evidence.members.get(owner));
            trial.partitions.extend(home.map(|home| (partition, home.id)));
            self.draft.relocate(partition, to, if is_probe { Cause::Load } else { Cause::Failure });
        }
        self.incidents.trials.insert(self.evidence.members[suspect].id, trial);
        // Ask for the next plan soon, which will see whether the batch has arrived.
        self.is_pending = true;
    }

    /// Undoes the moves that have failed, and applies the result of each trial that has ended. A
    /// trial succeeds if at least half of its partitions reach its end without failing.
    pub(super) fn judge_trials(&mut self) {
        for (id, mut trial) in core::mem::take(&mut self.incidents.trials) {
            let failed = self.undo_failures(&mut trial);
            let suspect = self.evidence.indices[&id];
            if trial.is_probe {
                self.retire_probes(suspect, &failed);
            }
            // If all the workers that received the trial's partitions have left, drop the trial
            // without a result. Counting an evacuation as failed would imply that the work fails
            // elsewhere too, which would clear the suspect of blame. The suspect would then be
            // given some of the departed workers' partitions.
            if trial.size == 0 {
                continue;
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

    /// Takes the partitions that have failed on their targets out of the trial, and returns them.
    ///
    /// Each moves back to its `home`, the worker that owned it before the trial, unless that worker
    /// has left or has no room.
    fn undo_failures(&mut self, trial: &mut Trial) -> PartitionSet {
        let mut failed = Vec::new();
        trial.partitions.retain(|&partition, home| {
            // If the partition's new worker has left without a successor, the partition counts as
            // neither passed nor failed. That includes an owner whose index is beyond the members,
            // because such an index is a vacancy that is reserved for a successor.
            let members = self.evidence.members.len();
            let owner = self.draft.owner(partition).filter(|owner| *owner < members);
            let Some(owner) = owner else {
                trial.size = trial.size.saturating_sub(1);
                return false;
            };
            if !self.evidence.members[owner].unhealthy.contains(partition) {
                return true;
            }
            if let Some(&home) = self.evidence.indices.get(home) {
                // Moving the partition back only restores the earlier state. So check the worker's
                // own limit of partitions (`rooms`), but not the tighter bound on what a trial may
                // add to a worker (`bounded_rooms`).
                if self.draft.rooms()[home] > 0 {
                    self.draft.relocate(partition, home, Cause::Failure);
                }
                // The failure came with the partition, so it must not count against the target.
                self.excuse(owner, partition);
            }
            failed.push(partition);
            false
        });
        failed.into_iter().collect()
    }

    /// Returns whether the trial has run for its full length. The time is measured from when the
    /// whole batch has arrived at its new owners, because the previous owners may take a long time
    /// to finish their running work and release the partitions.
    fn has_ended(&mut self, suspect: usize, trial: &mut Trial) -> bool {
        let has_arrived = |partition: &u16| {
            let owner =
                self.draft.owner(*partition).and_then(|owner| self.census.members.get(owner));
            owner.is_some_and(|owner| {
                owner.view.partitions.contains(*partition) && !owner.view.is_silent
            })
        };
        if !trial.partitions.keys().all(has_arrived) {
            trial.arrived_at = None;
            return false;
        }
        let length = seconds(self.suspect(suspect).trial_length);
        self.has_elapsed(*trial.arrived_at.get_or_insert(self.now), length)
    }

    /// Keeps the planner, which runs next, from working against the trials.
    pub(super) fn restrict_balancing(&mut self) {
        // Suspects may be closed to further work, and the planner avoids closed workers. If most
        // workers are closed and a healthy one leaves, the planner would put all of its partitions
        // on the few that are still open. So limit how many partitions the planner may give to any
        // one worker.
        if !self.incidents.suspects.is_empty() {
            self.draft.bound_planner();
        }
        // Work that is running despite a recent failure might not start again on another worker, so
        // leave it where it is.
        for health in &self.evidence.members {
            health.running.iter().for_each(|partition| self.draft.pin(partition));
        }
        // Suspend balancing during trials, unless a new member needs its share. Otherwise the
        // planner would move healthy work to compensate for every move that a trial makes or
        // undoes.
        if !self.incidents.trials.is_empty() && !self.draft.has_new_worker() {
            self.draft.pin_all();
        }
        for partition in self.incidents.trials.values().flat_map(|trial| trial.partitions.keys()) {
            self.draft.pin(*partition);
        }
    }
}
