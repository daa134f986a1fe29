//! Reports on damaged views and counters.

use std::collections::BTreeMap;

use n_and_i::partitions::{ViewReply, ViewRequest};
use n_and_i::scripts::{ViewExchange, answer_numbers};
use n_and_i_core_support::damage::samples::REDIS_VIEW;
use n_and_i_core_support::damage::search;

use crate::inspect::analyzer::{Analyzer, trial_config};
use crate::inspect::pairs::counters::Guard;
use crate::inspect::partitions::{Leases, Silence};
use crate::inspect::report::Report;

fn analyzer() -> Analyzer {
    Analyzer::new(trial_config("", "feeds").unwrap(), None)
}

fn report_on_view(page: &str) -> Option<Report> {
    let mut analyzer = analyzer();
    let mut exchange = ViewExchange::new(analyzer.config.group(), &ViewRequest::Read).unwrap();
    let ViewReply::View(view) = exchange.handle_reply(page).ok()?? else { return None };
    let mut leases = Leases::new(*view);
    Silence::default().observe(&mut leases, &answer_numbers(page).collect());
    let mut report = Report::default();
    analyzer.analyze_leases(&mut report, &leases);
    analyzer.analyze_terms(&mut report, leases.terms(), &leases.refused());
    analyzer.conclude(&mut report);
    Some(report)
}

#[test]
fn inspect_does_not_panic_on_a_damaged_lease_table_reply() {
    assert_eq!(report_on_view(REDIS_VIEW).unwrap().counts(), [3, 3]);
    search(|damage| {
        if let Some(report) = report_on_view(&damage.text(REDIS_VIEW)) {
            assert!(!report.text().is_empty());
        }
    });
}

#[test]
fn damaged_counters_are_refused_or_reported() {
    let guards = ["counters 2 5000 9c 2 1f a0 20", "counters 2 5000 - -1 1f - 20"];
    assert!(guards.iter().all(|guard| Guard::read(guard).is_some()));
    search(|damage| {
        let Some(guard) = Guard::read(&damage.one_of(&guards)) else { return };
        let mut number = || damage.text("2").parse().unwrap_or(2_u64);
        let mut analyzer = analyzer();
        let mut report = Report::default();
        for open in [17, 20] {
            let counters: BTreeMap<_, _> = (open - 3..open).map(|at| (at, number())).collect();
            let now = open * 5_000_000;
            analyzer.analyze_counters(&mut report, now, &guard, &counters);
        }
        analyzer.analyze_terms(&mut report, guard.terms(), &[]);
        analyzer.conclude(&mut report);
        assert!(!report.text().is_empty());
    });
}
