//! A service on `run_tasks`: a table of tasks, a loader that can misbehave, and a log of the runs.

use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use n_and_i::Registry;
use n_and_i_test_support::Ledger;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_tokio::{Config, Handle, Partitions, Reloader, Task, TaskSource};
use tokio::task::JoinHandle;

use crate::spawn::spawn_boxed;

/// A key, and a word that says how the task behaves.
type Row = (i32, &'static str);

/// The word of a row that fails each load of its partition.
pub(crate) const UNDECODABLE: &str = "cannot be decoded";

#[derive(Clone, Default)]
pub(crate) struct Service {
    state: Arc<Mutex<State>>,
    pub(crate) ledger: Ledger,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) rows: Vec<Row>,
    /// How the loader behaves.
    pub(crate) loader: &'static str,
    pub(crate) loads: Vec<Vec<i32>>,
    pub(crate) runs: Vec<Task<i32, &'static str>>,
}

pub(crate) struct Worker {
    pub(crate) handle: Handle,
    pub(crate) reloader: Reloader<i32>,
    pub(crate) result: JoinHandle<Result<(), &'static str>>,
}

impl Service {
    /// Starts a service with one worker and four partitions, and waits for its first run.
    pub(crate) async fn start(registry: impl Registry, rows: &[Row]) -> (Self, Worker) {
        let service = Self::default();
        service.set(rows);
        let worker = service.join(registry, 0, 4);
        for _ in 0..300 {
            pass(0.1).await;
            if !service.state().runs.is_empty() {
                return (service, worker);
            }
        }
        panic!("no task has started");
    }

    pub(crate) fn join(&self, registry: impl Registry, worker: usize, count: i32) -> Worker {
        self.join_with(registry, worker, partitions(count), None)
    }

    /// Like `join`, with any configuration, and optionally another period than the default.
    pub(crate) fn join_with(
        &self,
        registry: impl Registry,
        worker: usize,
        config: Config<Partitions>,
        period: Option<Duration>,
    ) -> Worker {
        let count = config.group().partitions().unwrap();
        let (peers, loading, serving) = (join(registry, config), self.clone(), self.clone());
        let mut source =
            TaskSource::new(async move |partitions| loading.load(worker, partitions, count).await);
        if let Some(period) = period {
            source = source.with_period(period).unwrap();
        }
        let (handle, reloader) = (peers.handle(), source.reloader());
        let result = spawn_boxed(
            peers.run_tasks(source, async move |task| serving.serve(worker, task).await),
        );
        Worker { handle, reloader, result }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn set(&self, rows: &[Row]) {
        self.state().rows = rows.into();
    }

    pub(crate) fn starts(&self, key: i32) -> usize {
        self.state().runs.iter().filter(|task| *task.key() == key).count()
    }

    /// Returns the live runs. Fails if two runs of a key have ever overlapped.
    pub(crate) fn live(&self) -> Vec<Row> {
        self.ledger.check();
        let row = |task: &Task<_, _>| task.is_live().then(|| (*task.key(), *task.value()));
        let mut rows: Vec<_> = self.state().runs.iter().filter_map(row).collect();
        rows.sort_unstable();
        rows
    }

    async fn load(
        &self,
        worker: usize,
        partitions: Vec<i32>,
        count: i32,
    ) -> Result<Vec<Row>, &'static str> {
        self.state().loads.push(partitions.clone());
        let rows = self.state().rows.clone();
        let behaviour = self.state().loader;
        misbehave(if behaviour == "fails on worker 0" && worker == 0 {
            "fails"
        } else {
            behaviour
        })
        .await?;
        let is_read = |key| behaviour == "reads all rows" || partitions.contains(&(key % count));
        for &(key, word) in &rows {
            match word {
                UNDECODABLE if is_read(key) => return Err(UNDECODABLE),
                "panics in the loader" if is_read(key) => misbehave("panics").await?,
                "is locked" if is_read(key) => misbehave("hangs").await?,
                _ => {}
            }
        }
        Ok(rows)
    }

    async fn serve(
        &self,
        worker: usize,
        task: Task<i32, &'static str>,
    ) -> Result<(), &'static str> {
        let _job = self.ledger.begin(worker, *task.key(), task.token());
        self.state().runs.push(task.clone());
        match *task.value() {
            "returns" => return Ok(()),
            "fails twice" if self.starts(*task.key()) <= 2 => return Err("not yet"),
            behaviour => misbehave(behaviour).await?,
        }
        task.ended().await;
        misbehave(task.value().trim_end_matches(" at the end")).await
    }
}

async fn misbehave(behaviour: &str) -> Result<(), &'static str> {
    match behaviour {
        "fails" => return Err("no connection"),
        "panics" => std::panic::resume_unwind(Box::new("a bug")),
        "hangs" => pending().await,
        "takes 3 s" => pass(3.0).await,
        "takes 29 s" => pass(29.0).await,
        _ => {}
    }
    Ok(())
}
