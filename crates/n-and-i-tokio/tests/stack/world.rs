//! Servers, network links, and a ledger that checks exclusivity and fencing tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::partitions::{Answer, Request, ViewReply, ViewRequest};
use n_and_i::{Group, Registered, RegistrationError, Registry, Runtime, ServerTime};
use n_and_i_tokio::{Config, MemoryRegistry, Partitions, Peers, Tokio, discover_on};

pub(crate) fn pairs(name: &str) -> Config {
    Config::new(name, Duration::from_secs(5)).unwrap()
}

pub(crate) fn partitions(count: i32) -> Config<Partitions> {
    pairs("feeds").with_partitions(count).unwrap()
}

pub(crate) async fn pass(seconds: f64) {
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
}

/// Starts a worker whose clock has an origin of its own.
pub(crate) fn join<S>(registry: impl Registry, config: Config<S>) -> Peers<S> {
    discover_on(Tokio::with_tokio_clock(), registry, config).unwrap()
}

/// A server that can restart without its data.
#[derive(Clone)]
pub(crate) struct Server {
    clock: Arc<dyn Fn() -> ServerTime + Send + Sync>,
    data: Arc<Mutex<MemoryRegistry>>,
}

impl Server {
    pub(crate) fn new() -> Self {
        Self::ahead_by(0)
    }

    pub(crate) fn ahead_by(seconds: u64) -> Self {
        let (tokio, epoch) = (Tokio::with_tokio_clock(), (1_800_000_000 + seconds) * 1_000_000);
        let clock = move || ServerTime::from_micros(epoch + tokio.now().as_nanos() / 1_000);
        let server = Self { clock: Arc::new(clock), data: Arc::default() };
        server.restart();
        server
    }

    pub(crate) fn restart(&self) {
        let clock = Arc::clone(&self.clock);
        *self.data.lock().unwrap() = MemoryRegistry::with_clock(move || clock());
    }

    pub(crate) fn link(&self) -> Link<MemoryRegistry> {
        Link { target: Arc::clone(&self.data), is_cut: Arc::default(), latency: None }
    }
}

/// A connection that can be cut. Like a careless wrapper, it does not forward `may_own`.
#[derive(Clone)]
pub(crate) struct Link<R> {
    target: Arc<Mutex<R>>,
    is_cut: Arc<AtomicBool>,
    latency: Option<f64>,
}

impl<R: Clone> Link<R> {
    pub(crate) fn to(registry: R) -> Self {
        Self { target: Arc::new(Mutex::new(registry)), is_cut: Arc::default(), latency: None }
    }

    /// Delays each lease request.
    pub(crate) fn with_latency(self, seconds: f64) -> Self {
        Self { latency: Some(seconds), ..self }
    }

    pub(crate) async fn cut_for(&self, seconds: f64) {
        self.is_cut.store(true, Ordering::Relaxed);
        pass(seconds).await;
        self.is_cut.store(false, Ordering::Relaxed);
    }

    pub(crate) fn target(&self) -> Result<R, RegistrationError> {
        if self.is_cut.load(Ordering::Relaxed) {
            return Err(RegistrationError::NotExecuted("the link is cut".into()));
        }
        Ok(self.target.lock().unwrap().clone())
    }
}

impl<R: Registry + Clone> Registry for Link<R> {
    fn kind(&self) -> &'static str {
        "link"
    }

    fn keeps_leases(&self) -> bool {
        true
    }

    async fn lease(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        if let Some(seconds) = self.latency {
            pass(seconds).await;
        }
        self.target()?.lease(group, request).await
    }

    async fn register(
        &self,
        request: n_and_i::Request<'_>,
    ) -> Result<Registered, RegistrationError> {
        self.target()?.register(request).await
    }
}

/// Records which worker runs a job on which task.
#[derive(Clone, Default)]
pub(crate) struct Ledger(Arc<Mutex<Entries>>);

#[derive(Default)]
struct Entries {
    running: BTreeMap<i32, u32>,
    tokens: BTreeMap<i32, i64>,
    served: BTreeSet<(i32, u32)>,
    violations: Vec<String>,
}

impl Ledger {
    /// Begins a job, which runs until the result is dropped.
    pub(crate) fn begin(&self, worker: u32, task: i32, token: i64) -> Job {
        let mut entries = self.0.lock().unwrap();
        if let Some(other) = entries.running.insert(task, worker) {
            entries.violations.push(format!("workers {other} and {worker} both run task {task}"));
        }
        if entries.tokens.insert(task, token) > Some(token) {
            entries.violations.push(format!("the token of task {task} fell"));
        }
        entries.served.insert((task, worker));
        Job(self.clone(), task)
    }

    /// Fails on any violation so far.
    pub(crate) fn check(&self) {
        let violation = self.0.lock().unwrap().violations.first().cloned();
        assert_eq!(violation, None);
    }

    /// Returns how many tasks are served in the next `seconds`, and by whom. Fails on any violation so far.
    pub(crate) async fn served_within(&self, seconds: f64) -> (usize, Vec<u32>) {
        self.0.lock().unwrap().served.clear();
        pass(seconds).await;
        self.check();
        let (tasks, workers): (BTreeSet<_>, BTreeSet<_>) =
            self.0.lock().unwrap().served.iter().copied().unzip();
        (tasks.len(), workers.into_iter().collect())
    }
}

pub(crate) struct Job(Ledger, i32);

impl Drop for Job {
    fn drop(&mut self) {
        self.0.0.lock().unwrap().running.remove(&self.1);
    }
}

/// A link that also forwards view requests, which it records and can delay.
#[derive(Clone)]
pub(crate) struct Viewing {
    pub(crate) link: Link<MemoryRegistry>,
    pub(crate) sent: Arc<Mutex<Vec<ViewRequest>>>,
    pub(crate) latency: f64,
}

impl Viewing {
    pub(crate) fn of(server: &Server) -> Self {
        Self { link: server.link(), sent: Arc::default(), latency: 0.001 }
    }

    pub(crate) fn take_sent(&self) -> Vec<ViewRequest> {
        std::mem::take(&mut self.sent.lock().unwrap())
    }
}

impl Registry for Viewing {
    fn kind(&self) -> &'static str {
        "viewing"
    }

    fn keeps_leases(&self) -> bool {
        true
    }

    async fn lease(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        self.link.lease(group, request).await
    }

    async fn view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        self.sent.lock().unwrap().push(request.clone());
        pass(self.latency).await;
        self.link.target()?.view(group, request).await
    }
}
