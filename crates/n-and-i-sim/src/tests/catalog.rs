//! A consumer of `run_tasks` whose tasks are added, changed and removed, and whose loader is
//! unreliable.

use std::collections::BTreeMap;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex};

use futures_lite::future::or;
use n_and_i::{Partitions, Peers, Reloader, Task, TaskSource};

use super::TASKS;
use super::task::{InjectedPanic, Outcome, Worker};

/// One worker's list of tasks. Each worker edits its own, so workers disagree as they would if they
/// read from stale database replicas.
struct Catalog {
    worker: Arc<Worker>,
    /// The version of each listed task.
    versions: Mutex<BTreeMap<u8, u32>>,
    runs: Mutex<BTreeMap<u8, Task<u8, u32>>>,
}

pub(super) async fn run_tasks(peers: Peers<Partitions>, worker: Arc<Worker>) -> Outcome {
    let interval = worker.release.interval;
    let catalog = Arc::new(Catalog { worker, versions: Mutex::default(), runs: Mutex::default() });
    catalog.list_all();
    let loading = Arc::clone(&catalog);
    let serving = Arc::clone(&catalog);
    let source = TaskSource::new(move |_| loading.load());
    let source = source.with_period(2 * interval).unwrap().with_timeout(interval).unwrap();
    or(catalog.edit(source.reloader()), peers.run_tasks(source, move |task| serving.serve(task)))
        .await
}

impl Catalog {
    async fn load(self: Arc<Self>) -> Outcome<BTreeMap<u8, u32>> {
        let worker = &self.worker;
        let versions = self.versions.lock().unwrap().clone();
        if worker.chance_in_storm(0.3) {
            worker.time.sleep(worker.up_to(worker.release.interval)).await;
        }
        if !worker.chance_in_storm(0.1) {
            return Ok(versions);
        }
        worker.ledger.lock().count("failed loads", 1);
        // Expect no progress until the load's timeout and the longest backoff have passed.
        worker.disturb(3 * worker.release.interval);
        let kind = worker.random().index(3);
        match kind {
            0 => Err("injected failure"),
            1 => resume_unwind(Box::new(InjectedPanic)),
            _ => pending().await,
        }
    }

    async fn serve(self: Arc<Self>, task: Task<u8, u32>) -> Outcome {
        let key = *task.key();
        self.worker.note(format_args!("serves task {key} in version {}", task.value()));
        let earlier = self.runs.lock().unwrap().insert(key, task.clone());
        self.worker.check(earlier.is_none(), "two runs of one task");
        let _run = Run(&self, key);
        self.worker.serve_while_live(key, &task).await?;
        self.worker.ended(&task).await;
        Ok(())
    }

    /// Edits the catalog during storms, and checks that a reload ends the outdated run. Never
    /// returns.
    async fn edit(&self, reloader: Reloader<u8>) -> Outcome {
        let worker = &self.worker;
        let mut version = 0;
        loop {
            worker.time.sleep(worker.up_to(2 * worker.release.interval)).await;
            if !worker.chance_in_storm(0.9) {
                self.list_all();
                continue;
            }
            version += 1;
            let key = self.edit_one(version);
            if worker.chance_in_storm(0.7) && reloader.reload_key(&key).await.is_ok() {
                let run = self.runs.lock().unwrap().get(&key).cloned();
                let is_outdated = run.is_some_and(|run| run.is_live() && *run.value() != version);
                worker.check(!is_outdated, "an outdated run is live after a reload");
                worker.ledger.lock().count("reloads", 1);
            }
        }
    }

    fn edit_one(&self, version: u32) -> u8 {
        let key = u8::try_from(self.worker.random().index(TASKS.into())).unwrap();
        let mut versions = self.versions.lock().unwrap();
        let edit = match versions.insert(key, version) {
            None => "added tasks",
            Some(_) if self.worker.random().chance(0.5) => "changed tasks",
            Some(_) => {
                versions.remove(&key);
                "removed tasks"
            }
        };
        self.worker.ledger.lock().count(edit, 1);
        key
    }

    fn list_all(&self) {
        let mut versions = self.versions.lock().unwrap();
        for key in 0..TASKS {
            versions.entry(key).or_default();
        }
    }
}

/// Keeps a run in the catalog until it is dropped.
struct Run<'a>(&'a Catalog, u8);

impl Drop for Run<'_> {
    fn drop(&mut self) {
        self.0.runs.lock().unwrap().remove(&self.1);
    }
}
