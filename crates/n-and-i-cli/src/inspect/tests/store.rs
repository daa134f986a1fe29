//! An in-memory store on Tokio's paused clock, and workers on it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use n_and_i::partitions::{self, Answer, View, ViewReply, ViewRequest};
use n_and_i::{
    Config, Group, HandOff, HandOffReply, Handle, Instant, LeaseStore, Left, PairStore, Peers,
    Registered, RegistrationError, Request, Runtime, WorkerId,
};
use n_and_i_test_support::{Link, Server, Sharing, paused};
use n_and_i_tokio::Tokio;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::inspect::partitions::AnswerNumbers;

#[derive(Clone)]
pub(super) struct Store {
    pub(super) server: Server,
    records: Arc<Mutex<Records>>,
}

/// What a real store would tell, but the in-memory registry does not.
#[derive(Default)]
pub(super) struct Records {
    names: BTreeMap<WorkerId, String>,
    pub(super) numbers: AnswerNumbers,
    /// With pairs, the registrations in each interval.
    pub(super) counters: BTreeMap<u64, u64>,
}

impl Records {
    /// Returns an id for a new worker, which is the same in every run.
    fn add(&mut self, name: &str) -> WorkerId {
        const SCATTER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
        let id = WorkerId::from_u128(SCATTER.wrapping_mul(self.names.len() as u128 + 1));
        self.names.insert(id, name.to_owned());
        id
    }
}

impl Store {
    pub(super) fn new() -> Self {
        Self { server: Server::new(), records: Arc::default() }
    }

    pub(super) fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap()
    }

    pub(super) async fn view(&self) -> Option<View> {
        let config = paused::partitions(1);
        let reply = self.server.registry().execute_view(config.group(), ViewRequest::Read).await;
        let ViewReply::View(mut view) = reply.unwrap() else { return None };
        for worker in &mut view.workers {
            worker.name = self.records().names.get(&worker.id).cloned();
        }
        Some(*view)
    }

    /// Starts the driver of a worker with this name. Also returns the worker's link.
    pub(super) fn join<S: Sharing>(&self, name: &str, config: Config<S>) -> (Peers<S>, Link) {
        let link = self.server.link().with_views();
        link.enable_hand_offs();
        let id = self.records().add(name);
        let connection = Connection { store: self.clone(), link: link.clone() };
        let runtime = FixedId { clock: Tokio::with_tokio_clock(), id };
        let (peers, driver) = n_and_i::discover(S::registry(connection), runtime, config);
        tokio::spawn(driver);
        (peers, link)
    }

    /// Starts a worker that records no load.
    pub(super) fn start<S: Sharing>(&self, name: &str, config: Config<S>) -> Worker {
        self.start_jobs(name, config, Duration::from_hours(24), |_| 0.0)
    }

    /// Starts a worker that runs jobs of this length, and records each partition's `load` whenever
    /// one ends.
    pub(super) fn start_jobs<S: Sharing>(
        &self,
        name: &str,
        config: Config<S>,
        job: Duration,
        load: impl Fn(i32) -> f64 + Send + Sync + 'static,
    ) -> Worker {
        let (stop, stopped) = oneshot::channel::<()>();
        let (peers, link) = self.join(name, config);
        let peers = peers.with_graceful_shutdown(async { drop(stopped.await) });
        Worker { handle: peers.handle(), link, stop, task: tokio::spawn(work(peers, job, load)) }
    }
}

async fn work<S: 'static>(peers: Peers<S>, job: Duration, load: impl Fn(i32) -> f64) {
    let handle = peers.handle();
    let working = peers.run(async move |lease| {
        lease.pause(job).await;
        while lease.is_live() {
            for partition in handle.status().partitions {
                handle.record_load(partition, load(partition));
            }
            lease.pause(job).await;
        }
        // Real work takes a moment to stop.
        paused::pass(1.25).await;
        Ok::<(), Infallible>(())
    });
    let Ok(()) = working.await;
}

/// A worker, which shuts down when this is dropped.
pub(super) struct Worker {
    pub(super) handle: Handle,
    link: Link,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Worker {
    /// Ends the worker without another request to the store.
    pub(super) fn crash(&self) {
        self.link.cut();
        self.task.abort();
    }

    /// Begins a graceful shutdown. The result resolves when it is complete.
    pub(super) fn stop(self) -> JoinHandle<()> {
        drop(self.stop);
        self.task
    }
}

/// A runtime that replaces the worker's random id.
struct FixedId {
    clock: Tokio,
    id: WorkerId,
}

impl Runtime for FixedId {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send {
        self.clock.sleep(duration)
    }

    fn simulated_id(&self) -> Option<WorkerId> {
        Some(self.id)
    }
}

/// One worker's link, which fills in the [`Records`].
struct Connection {
    store: Store,
    link: Link,
}

impl PairStore for Connection {
    const KIND: &'static str = <Link as PairStore>::KIND;

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        let registered = self.link.register(request).await?;
        *self.store.records().counters.entry(registered.reply.interval).or_default() += 1;
        Ok(registered)
    }

    fn recognizes_repeats(&self) -> bool {
        self.link.recognizes_repeats()
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        self.link.hand_off(group, worker, message).await
    }

    async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
        self.link.release(group, worker, left).await;
    }
}

impl LeaseStore for Connection {
    const KIND: &'static str = <Link as LeaseStore>::KIND;

    async fn execute(
        &self,
        group: &Group,
        request: partitions::Request,
    ) -> Result<Answer, RegistrationError> {
        let worker = request.worker;
        let answer = self.link.execute(group, request).await?;
        if let Answer::Renewed(renewed) = &answer {
            self.store.records().numbers.insert(worker, renewed.number);
        }
        Ok(answer)
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.link.execute_view(group, request).await
    }
}
