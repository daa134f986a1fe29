//! Findings for partitions that no worker is working on. They say what the cause is, and when the
//! stall will end.

use n_and_i::partitions::Phase;

use super::symptoms::{Symptom, Symptoms, UNOWNED_INTERVALS};
use super::{Leases, is_drained, name};
use crate::inspect::finding::Finding;
use crate::inspect::group::{format_count, format_names};

/// The longest time from a crashed worker's last request until its partitions are free, in tenths
/// of an interval.
///
/// A lease lasts two intervals. The remainder allows for two requests by the surviving workers:
/// with the first, they start timing the crashed worker's lease, and with the second, they report
/// that it has expired.
const EVICTION_TENTHS: u64 = 26;

impl Leases {
    pub(super) fn stall_findings(&self, symptoms: &Symptoms) -> Vec<Finding> {
        if symptoms.is_confirmed(Symptom::NobodyLeft) {
            return vec![self.nobody_left()];
        }
        let unowned = self.long_unowned(symptoms).or_else(|| self.data_loss(symptoms));
        self.silent_owners(symptoms).into_iter().chain(unowned).collect()
    }

    fn nobody_left(&self) -> Finding {
        let workers = &self.view.workers;
        let silent: Vec<_> = workers.iter().filter(|worker| worker.is_silent).map(name).collect();
        let drained = workers.iter().filter(|worker| is_drained(worker) && !worker.is_silent);
        let drained: Vec<_> = drained.map(name).collect();
        let mut causes = Vec::new();
        let mut remedy = "start a worker, or resume a drained one with n-and-i resume";
        if drained.is_empty() {
            remedy = "check that the workers run, and that they can reach the server";
        } else {
            causes.push(format!("{} drained", names_are(drained)));
        }
        if !silent.is_empty() {
            causes.push(format!("{} silent", names_are(silent)));
        }
        let mut problem = format!("no worker is left to do the work: {}", causes.join(", and "));
        if workers.iter().any(|worker| !worker.partitions.is_empty()) {
            let seconds = self.seconds(EVICTION_TENTHS);
            problem = format!(
                "{problem}. The partitions will be free within {seconds} s of a worker's start"
            );
        }
        Finding::new(problem, remedy)
    }

    /// Returns a finding for the silent workers that hold up work. A silent worker does that if it
    /// owns partitions, or if it is a member that has yet to collect its share of the free
    /// partitions.
    fn silent_owners(&self, symptoms: &Symptoms) -> Option<Finding> {
        let mut names = Vec::new();
        let mut count = 0;
        for worker in &self.view.workers {
            let is_awaited = worker.phase == Phase::Member
                && !self.view.free.is_empty()
                && !self.has_its_share(worker);
            let holds_up_work = !worker.partitions.is_empty() || is_awaited;
            if holds_up_work && symptoms.is_confirmed(Symptom::Silent(worker.id)) {
                names.push(name(worker));
                count += worker.partitions.iter().count();
            }
        }
        if names.is_empty() {
            return None;
        }
        // To get the time that is left until the eviction, subtract the time for which the worker
        // has certainly been silent. That is normally a whole interval. But if the worker was only
        // suspected because of its answer number, we know only that it was silent during the
        // symptom's grace period, which is a third of an interval.
        let used_tenths = if self.has_early_suspect { 3 } else { 10 };
        let seconds = self.seconds(EVICTION_TENTHS - used_tenths);
        let outlook = match count {
            0 => "free partitions will go to others".to_owned(),
            _ => format!("{} will be free", format_count(count, "partition")),
        };
        Some(Finding::new(
            format!("{} silent: {outlook} within {seconds} s", names_are(names)),
            "the other workers then take over. Look for a crash or a network fault",
        ))
    }

    fn data_loss(&self, symptoms: &Symptoms) -> Option<Finding> {
        if !symptoms.is_confirmed(Symptom::DataLoss) {
            return None;
        }
        let partitions = format_count(self.view.unknown.iter().count(), "partition");
        let seconds = self.seconds(EVICTION_TENTHS);
        Some(Finding::new(
            format!(
                "the server has restarted, failed over or lost the group's data: {partitions} that \
                 no worker has reclaimed will be free within {seconds} s"
            ),
            "the group recovers by itself. Look for workers that have crashed or not reconnected",
        ))
    }

    fn long_unowned(&self, symptoms: &Symptoms) -> Option<Finding> {
        let unowned = self.view.free.iter().chain(self.view.unknown.iter());
        let lasting =
            unowned.filter(|&partition| symptoms.is_confirmed(Symptom::Unowned(partition)));
        let count = lasting.count();
        // Partitions that are unowned because all workers are at their limits are reported by
        // `room_finding`.
        if count <= self.summary.without_room as usize {
            return None;
        }
        let partitions = format_count(count, "partition");
        let seconds = self.seconds(10 * UNOWNED_INTERVALS);
        Some(Finding::new(
            format!("no worker has taken {partitions} for over {seconds} s"),
            "read the workers' logs. The workers may be restarting repeatedly, or failing to \
             publish a load-balancing plan",
        ))
    }

    /// Converts tenths of an interval to seconds, rounded up.
    fn seconds(&self, tenths: u64) -> u64 {
        (tenths * self.terms().interval_millis()).div_ceil(10_000)
    }
}

/// Returns `a is` or `a, b are`.
fn names_are(names: Vec<String>) -> String {
    let verb = if names.len() == 1 { "is" } else { "are" };
    format!("{} {verb}", format_names(names))
}
