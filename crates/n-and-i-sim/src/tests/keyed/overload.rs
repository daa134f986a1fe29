//! `KeyedState` on a database that can be overloaded. Service must return after every trigger.
//!
//! While the keys are in memory, the database is about a third busy. A *trigger*, such as a
//! deployment, then makes the workers ask for several times what it can do. The clients keep their
//! pace, so nothing but `KeyedState` can end the overload.
//!
//! | file | job |
//! |---|---|
//! | `case.rs` | the sizes and the triggers of a run |
//! | `clients.rs` | the requests, and how many of them succeed |
//! | `database.rs` | the pools, the row locks and the cost of a query |
//! | `service.rs` | a worker's code, which tells the linearizability checker about each answer |
//! | `operator.rs` | starts the workers, deploys, and checks that service returns |

mod case;
mod clients;
mod database;
mod operator;
mod search;
mod service;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::checker::Violation;
use crate::random::Random;
use crate::tests::Run;
use crate::tests::ledger::{Coverage, WORKER_INTERVALS};
use crate::world::World;
use crate::{Faults, Scenario};
use case::Case;
use clients::Clients;
use database::Database;
use operator::Operator;

type Key = u16;

fn simulate(case: &Case) -> Run {
    let mut random = Random::new(!case.seed);
    let site = SharedSite(Arc::new(Mutex::new(Site {
        clients: Clients::new(case, random.fork()),
        database: Database::new(case, random.fork()),
        report: Report::default(),
    })));
    // The operator ends the run long before this many intervals have passed.
    let mut scenario = Scenario::new(case.workers.into(), Faults::none()).with_intervals(1_000);
    // The end of a storm would end an outage of the lease store too, so let the first storm last.
    scenario.storm = scenario.intervals;
    scenario.to_finish = Duration::from_secs(120);
    let operator = Operator::new(case, site.clone(), random);
    let outcome = World::new(operator, &scenario, case.seed, false).run();

    let mut site = site.lock();
    let Report { violation, mut coverage } = std::mem::take(&mut site.report);
    coverage.insert(WORKER_INTERVALS, outcome.worker_intervals);
    let violation = violation.or(outcome.violation.map(|violation| violation.to_string()));
    Run { violation, coverage, trace: format!("{case:?}\n{}", site.clients.history()) }
}

#[derive(Clone)]
struct SharedSite(Arc<Mutex<Site>>);

impl SharedSite {
    fn lock(&self) -> MutexGuard<'_, Site> {
        self.0.lock().unwrap()
    }
}

/// Everything outside the workers.
struct Site {
    clients: Clients,
    database: Database,
    report: Report,
}

#[derive(Default)]
struct Report {
    violation: Option<String>,
    coverage: Coverage,
}

impl Report {
    /// Records the first violation. A panic would not do, because the library catches panics.
    fn fail(&mut self, text: String) {
        self.violation.get_or_insert(text);
    }

    fn check(&mut self, key: Key, verdict: Result<(), Violation>) {
        if let Err(violation) = verdict {
            self.fail(format!("key {key}: {violation}"));
        }
    }

    fn count(&mut self, event: &'static str, holds: bool) {
        if holds {
            *self.coverage.entry(event).or_default() += 1;
        }
    }
}
