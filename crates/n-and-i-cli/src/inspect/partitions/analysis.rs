//! Derives a group's state from its lease table.

use super::Leases;
use crate::inspect::analyzer::{Analyzer, FLAPPING_REMEDY, NO_LOSS_DETECTION};
use crate::inspect::finding::Finding;
use crate::inspect::group::{Open, State, is_flapping};
use crate::inspect::moving::Move;
use crate::inspect::placement;
use crate::inspect::report::Report;

impl Analyzer {
    /// Fills in the report from the lease table.
    pub(in crate::inspect) fn analyze_leases(&mut self, report: &mut Report, leases: &Leases) {
        if leases.is_expired() {
            return;
        }
        if self.is_guarded(leases.terms(), &leases.refused()) {
            let workers = leases.members().len() + leases.standing_by().len();
            report.state = Some(State::Moved);
            report.moving = Some(Move::Guarding { workers });
            return;
        }
        let (length, size) = (leases.terms().interval_millis(), leases.size());
        let open = leases.now() / 1000 / length;
        let known = leases.same_since().into_iter().chain([open]).map(|interval| (interval, size));
        report.closed = self.history.learn(length, open, known);
        report.open = Some(Open { interval: open, count: size, rests: None });
        report.size = Some(size);
        report.state = Some(if is_flapping(&report.closed) {
            report.findings.push(Finding::new(
                "the number of workers keeps going up and down: partitions move all the time",
                FLAPPING_REMEDY,
            ));
            State::Flapping
        } else if leases.is_settled() {
            State::Settled
        } else if leases.is_starting() {
            State::Starting
        } else {
            State::Changing
        });
        if !leases.view.detects_data_loss {
            report.notes.push(NO_LOSS_DETECTION);
        }
        (report.placement, report.failing) = (leases.placement(), leases.failing());
        report.findings.extend(leases.unsaved_findings());
        report.findings.extend(placement::findings(&report.failing));
        report.findings.extend(leases.address_findings());
        report.findings.extend(leases.room_finding());
        report.workers = leases.members();
        let slow =
            report.workers.iter().filter(|it| it.share.as_ref().is_some_and(|it| it.is_slow));
        report.findings.extend(slow.map(|worker| placement::slowdown(&worker.name)));
        if size == 0 && report.workers.iter().any(|worker| worker.is_drained) {
            report
                .notes
                .push("all workers are drained: no work runs until one is resumed or started");
        }
        report.standing_by = leases.standing_by();
        report.ownerless = leases.ownerless();
    }
}
