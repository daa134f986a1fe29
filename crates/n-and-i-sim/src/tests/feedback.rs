//! The closed-loop simulation: work whose load and failures depend on where it runs.
//!
//! Exclusivity does not show that work gets done, and a balancing rule can turn a small fault into
//! an outage. So each case runs twice for hours of virtual time: with partitions shared by count,
//! and balanced by load. The checks compare how much of the demand each run has served.

mod bounds;
mod case;
mod checks;
mod consumer;
mod generate;
mod known;
mod operator;
mod recording;
mod replay;
mod site;

use std::time::Duration;

use crate::world::World;
use crate::{Faults, Scenario};
use case::Case;
use operator::Operator;
use site::{Second, SharedSite};

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;

/// The history of one run, with an entry per second.
struct Run(Vec<Second>);

fn simulate(case: &Case, by_load: bool) -> Run {
    let intervals = case.length * 1_000 / case.interval_millis + 1;
    let interval = Duration::from_millis(case.interval_millis);
    let scenario = Scenario::new(case.workers, Faults::none()).with_intervals(intervals);
    let mut scenario = scenario.with_timing(interval, 0.15).unwrap();
    scenario.to_finish = Duration::from_secs(120);
    let site = SharedSite::new(case);
    let operator = Operator::new(case, site.clone(), by_load);
    let outcome = World::new(operator, &scenario, case.seed, false).run();
    assert_eq!(outcome.violation, None, "{case:?}");
    let mut site = site.lock();
    assert_eq!(site.overlap, None, "a task has two owners: {case:?}");
    Run(std::mem::take(&mut site.history))
}

impl Run {
    fn during(&self, from: u64, until: u64) -> &[Second] {
        let index = |time| usize::try_from(time).unwrap().min(self.0.len());
        &self.0[index(from)..index(until)]
    }

    /// Returns the percentage of the demand that was served.
    fn served(&self, from: u64, until: u64) -> f64 {
        let seconds = self.during(from, until);
        let demand: f64 = seconds.iter().map(|second| second.demand).sum();
        100.0 * seconds.iter().map(|second| second.served).sum::<f64>() / demand
    }

    fn moves(&self, from: u64, until: u64) -> u32 {
        self.during(from, until).iter().map(|second| second.moves).sum()
    }

    /// Returns the greatest number of partitions that one worker has owned.
    fn most_owned(&self, from: u64, until: u64) -> usize {
        self.during(from, until).iter().map(|second| second.most_owned).max().unwrap_or(0)
    }

    fn at(&self, time: u64) -> &Second {
        &self.during(time, time + 1)[0]
    }
}
