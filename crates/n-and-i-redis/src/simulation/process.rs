//! Owns all tasks of one worker, so that they stall and exit together.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::ready;

use futures_util::future::BoxFuture;
use tokio::task::{AbortHandle, JoinHandle};

use super::case::{Lookup, Worker};
use super::world::World;

tokio::task_local!(static CURRENT: Arc<Process>);

/// Returns whether the caller runs in a simulated process.
pub(crate) fn is_running() -> bool {
    CURRENT.try_with(|_| ()).is_ok()
}

/// Runs a background task of the registry in the current process.
pub(crate) fn spawn(task: BoxFuture<'static, ()>) {
    let process = Process::current();
    let handle = process.spawn(task).abort_handle();
    process.background_tasks.lock().unwrap().push((process.world.now(), handle));
}

pub(super) struct Process {
    pub(super) world: Arc<World>,
    /// The index of its worker in the case.
    pub(super) number: usize,
    tasks: Mutex<Vec<AbortHandle>>,
    /// The tasks that the registry has spawned, and when.
    background_tasks: Mutex<Vec<(u64, AbortHandle)>>,
    connections_to_any_sentinel: AtomicUsize,
}

impl Process {
    pub(super) fn new(world: Arc<World>, number: usize) -> Arc<Self> {
        let (tasks, background_tasks, connections_to_any_sentinel) = Default::default();
        Arc::new(Self { world, number, tasks, background_tasks, connections_to_any_sentinel })
    }

    pub(super) fn current() -> Arc<Self> {
        CURRENT.get()
    }

    pub(super) fn worker(&self) -> &Worker {
        &self.world.case.workers[self.number]
    }

    /// Runs `work` as a task that is not polled while the process stalls.
    pub(super) fn spawn(
        self: &Arc<Self>,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        let process = Arc::clone(self);
        let task = async move {
            let stall = &process.worker().stall;
            let mut end_of_stall = pin!(process.world.sleep_until(stall.end));
            let mut work = pin!(work);
            let poll = poll_fn(|cx| {
                if stall.contains(&process.world.now()) {
                    ready!(end_of_stall.as_mut().poll(cx));
                }
                work.as_mut().poll(cx)
            });
            poll.await;
        };
        let handle = tokio::spawn(CURRENT.scope(Arc::clone(self), task));
        let mut tasks = self.tasks.lock().unwrap();
        tasks.retain(|task| !task.is_finished());
        tasks.push(handle.abort_handle());
        handle
    }

    /// Ends all tasks before they are polled again.
    pub(super) fn exit(&self) {
        self.tasks.lock().unwrap().iter().for_each(AbortHandle::abort);
    }

    /// Returns how many background tasks of the registry have been running for over a second.
    pub(super) fn lasting_tasks(&self) -> usize {
        let mut tasks = self.background_tasks.lock().unwrap();
        tasks.retain(|(_, task)| !task.is_finished());
        tasks.iter().filter(|(started, _)| started + 1_000 < self.world.now()).count()
    }

    /// Returns the sentinel to which a new connection to the one address leads.
    pub(super) fn next_sentinel(&self) -> usize {
        let Lookup::OneAddress(turns) = &self.worker().lookup else {
            panic!("this worker's URL does not have that address")
        };
        turns[self.connections_to_any_sentinel.fetch_add(1, Ordering::Relaxed) % turns.len()]
    }
}
