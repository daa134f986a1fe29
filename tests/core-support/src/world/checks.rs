//! The safety checks that run after every input, and the checks that a group has recovered once the
//! faults are over.

use std::time::Duration;

use n_and_i_core::partitions::PartitionSet;
use n_and_i_core::partitions::placement::{ByCount, Summary};
use n_and_i_core::partitions::worker::Owner;

use super::process::Process;
use super::{Event, LENGTH, Store, World};

impl<S: Store> World<S> {
    /// Asserts that this worker's ownership is exclusive, and that fencing tokens rise from owner
    /// to owner.
    pub(super) fn check(&mut self, worker: usize, holds: &[(u16, i64)]) {
        let process = &self.processes[&worker];
        let token = process.machine().lease().map(|lease| lease.token);
        // A registry that cannot detect data loss may forget its latest token. Then only its clock
        // makes the next token greater, so tokens are not checked.
        let is_sure = self.is_sure;
        for partition in process.works_on(self.now).iter() {
            let (before, last) = self.owners[usize::from(partition)];
            // A grant that is revoked at once never shows in the lease. Take its token from a hold.
            let held = || holds.iter().find(|hold| hold.0 == partition).map(|hold| hold.1);
            let token = token.or_else(held).unwrap_or(last);
            self.owners[usize::from(partition)] = (worker, token);
            if before != worker {
                self.moved += 1;
                assert!(!is_sure || token > last, "token {token} after {last}, by {worker}");
                let other = self.processes.get(&before);
                let other = other.filter(|other| other.works_on(self.now).contains(partition));
                assert!(
                    other.is_none(),
                    "partition {partition} has two owners at {}: {before} {:?} and {worker} {:?}",
                    self.now,
                    other.unwrap().machine(),
                    process.machine()
                );
            }
        }
    }

    /// Asserts that the tokens of a worker's new holds exceed those of the previous owners' holds.
    pub(super) fn check_tokens(&mut self, worker: usize, holds: &[(u16, i64)]) {
        for &(partition, token) in holds {
            let holder = &mut self.holders[usize::from(partition)];
            let (before, last) = std::mem::replace(holder, (worker, token));
            let must_rise = self.is_sure && before != worker;
            assert!(
                !must_rise || token > last,
                "token {token} after {last}, in a hold of {worker}"
            );
        }
    }

    /// Returns, for each running worker, the number of partitions on which it may begin tasks.
    pub fn owned(&self) -> Vec<u32> {
        let owned = |process: &Process| {
            let lease = process.machine().lease();
            let lease = lease.filter(|lease| process.clock(self.now) < lease.ends);
            lease.map_or(0, |lease| lease.partitions.len())
        };
        self.running().map(|(_, process)| owned(process)).collect()
    }

    /// Returns the partitions of each worker's lease.
    pub fn leases(&self) -> Vec<PartitionSet> {
        let leases = self.running().map(|(_, process)| process.machine().lease());
        leases.map(|lease| lease.map_or_default(|lease| lease.partitions)).collect()
    }

    pub(super) fn look(&mut self) {
        let step = LENGTH / 500;
        let missing = self.partitions - self.owned().iter().sum::<u32>();
        self.idle += step * u64::from(missing) / u64::from(self.partitions);
        self.at(self.now + step, Event::Look);
    }

    /// Returns the work lost since `settle`, as the length of an equivalent pause of the whole
    /// group.
    pub fn lost(&self) -> Duration {
        Duration::from_nanos(self.idle)
    }

    /// Asserts that every partition has an owner, and that assignment sizes differ by at most one.
    pub fn assert_settled(&self) {
        let owned = self.owned();
        let sum: u32 = owned.iter().sum();
        assert_eq!(sum, self.partitions, "{owned:?}");
        let (least, most) = (owned.iter().min().unwrap(), owned.iter().max().unwrap());
        assert!(most - least <= 1, "{owned:?}");
    }

    /// Returns `Some(true)` if each worker owns its part of a plan, and `Some(false)` if there is
    /// no plan and the shares are even. Returns `None` if the group has not converged.
    pub fn follows_plan(&mut self) -> Option<bool> {
        let summary = Summary::of(&self.view()?);
        let mut counts = Vec::new();
        for ((_, process), lease) in self.running().zip(self.leases()) {
            let listed = summary.workers.iter().find(|listed| listed.id == process.id)?;
            if process.machine().is_drained() {
                continue;
            }
            if summary.is_planned && listed.planned.clone().unwrap_or_default() != lease {
                return None;
            }
            counts.push(lease.len());
        }
        let is_even = counts.iter().max()? - counts.iter().min()? <= 1;
        (summary.is_planned || is_even).then_some(summary.is_planned)
    }

    /// Returns whether the group has fallen back to sharing by count, because a plan was late or
    /// not followed.
    pub fn is_plan_suspended(&mut self) -> bool {
        self.view().is_some_and(|view| Summary::of(&view).by_count == Some(ByCount::NoPlan))
    }

    /// Returns whether all members balance their load.
    pub fn all_balance(&self) -> bool {
        let mut members = self.running().filter(|(_, process)| !process.machine().is_drained());
        members.all(|(_, process)| process.embedder().is_some_and(|embedder| embedder.balances))
    }

    /// Returns whether the worker says that its drain is complete.
    pub fn is_drained(&self, worker: usize) -> bool {
        self.processes[&worker].embedder().is_some_and(|embedder| embedder.worker.is_drained())
    }

    /// Returns whether one worker can begin a hold on each partition, and the lookups of all others
    /// name that worker.
    pub fn all_find_the_owners(&mut self) -> bool {
        let mut all_agree = true;
        for partition in PartitionSet::all(self.partitions).iter() {
            let mut named = Vec::new();
            let mut holders = Vec::new();
            for worker in self.workers() {
                let id = self.processes[&worker].id;
                self.input(worker, |program, now| {
                    let embedder = program.embedder().expect("a bare machine has no lookups");
                    match embedder.worker.owner_of(now, partition) {
                        Owner::Local(hold) => {
                            holders.push(id);
                            embedder.worker.end_hold(now, hold);
                        }
                        Owner::Remote(peer) => named.push(peer.address().map(|_| peer.id())),
                        Owner::Unknown => named.push(None),
                    }
                });
            }
            all_agree &= holders.len() == 1 && named.iter().all(|id| *id == Some(holders[0]));
        }
        all_agree
    }
}
