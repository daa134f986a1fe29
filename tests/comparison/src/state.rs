//! `KeyedState` with its default settings, on a user's own storage: how many calls succeed.

mod database;
mod families;
mod traffic;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use n_and_i::{KeyedState, Partition};
use rand::SeedableRng;
use tokio::time::{Instant, sleep};

use crate::family::{Environment, Random};
use crate::measurement::Figure;
use crate::virtual_time::{Host, INTERVAL, config, registry};
use database::{Client, Database};
pub(crate) use families::families;
use traffic::Traffic;

type State = KeyedState<Client>;

/// A group with healthy leases, its database and its callers. Several workers balance their load.
#[derive(Debug)]
pub(crate) struct Service {
    workers: usize,
    database: Database,
    /// Each kind has its own figures, so that many calls of one cannot hide the failures of
    /// another.
    traffic: Vec<Traffic>,
}

impl Environment for Service {
    async fn run(self, mut random: Random) -> Vec<Figure> {
        let task_starts = Arc::default();
        let states = self.start(&task_starts, &mut random);
        sleep(6 * INTERVAL).await;
        for traffic in &self.traffic {
            traffic.warm_up(&states).await;
        }
        task_starts.store(0, Relaxed);
        for state in states.iter() {
            state.storage().begin(state.clone());
        }

        let mut callers = Vec::new();
        for traffic in self.traffic {
            let seed = Random::from_rng(&mut random);
            callers.push(tokio::spawn(traffic.send(Arc::clone(&states), seed)));
        }
        let mut figures = Vec::new();
        for caller in callers {
            figures.extend(caller.await.expect("callers do not panic"));
        }
        if self.workers > 1 {
            figures.push(Figure::new("moves", task_starts.load(Relaxed)));
            let is_failing = |state: &State| !state.handle().status().failing.is_empty();
            let failing: u32 = states.iter().map(is_failing).map(u32::from).sum();
            figures.push(Figure::new("workers that report failing work", failing));
        }
        for state in states.iter() {
            state.storage().end();
        }
        figures
    }
}

impl Service {
    fn start(&self, task_starts: &Arc<AtomicU32>, random: &mut Random) -> Arc<[State]> {
        let registry = registry(Instant::now());
        let mut config = config(0, 24);
        if self.workers > 1 {
            config = config.with_load_balancing();
        }
        let mut states = Vec::new();
        for worker in 0..self.workers {
            let (peers, driver) =
                n_and_i::discover(registry.clone(), Host::new(random), config.clone());
            let client = Client::new(self.database, worker, Random::from_rng(random));
            let state = KeyedState::new(peers.handle(), client);
            states.push(state.clone());
            let task_starts = Arc::clone(task_starts);
            tokio::spawn(driver);
            tokio::spawn(peers.run_each(move |partition: Partition| async move {
                task_starts.fetch_add(1, Relaxed);
                state.serve(&partition).await
            }));
        }
        states.into()
    }
}
