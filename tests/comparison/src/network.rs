//! A store that serves one request at a time, and each worker's link to it.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::partitions::{Answer, Request, ViewReply, ViewRequest};
use n_and_i::{
    Group, HandOff, HandOffReply, LeaseStore, Left, MemoryRegistry, PairStore, Registered,
    RegistrationError, WorkerId,
};
use rand::RngExt;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use crate::family::Random;
use crate::virtual_time::{millis, registry};

/// How long the store is busy with a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Cost {
    Free,
    PerRequest(Duration),
    /// For each worker in the reply to a read of the view.
    PerListedWorker(Duration),
}

/// Clones are the same store.
#[derive(Clone)]
pub(crate) struct Store {
    origin: Instant,
    data: Arc<Mutex<MemoryRegistry>>,
    cost: Arc<Mutex<Cost>>,
    queue: Arc<Semaphore>,
}

impl Store {
    pub(crate) fn new() -> Self {
        let origin = Instant::now();
        Self {
            origin,
            data: Arc::new(Mutex::new(registry(origin))),
            cost: Arc::new(Mutex::new(Cost::Free)),
            queue: Arc::new(Semaphore::new(1)),
        }
    }

    pub(crate) fn set_cost(&self, cost: Cost) {
        *self.cost.lock().unwrap() = cost;
    }

    pub(crate) fn lose_data(&self) {
        *self.data.lock().unwrap() = registry(self.origin);
    }

    /// Makes all requests wait for `duration`. The store then executes them in their order.
    pub(crate) fn stall(&self, duration: Duration) {
        let queue = Arc::clone(&self.queue);
        tokio::spawn(async move {
            let _turn = queue.acquire().await;
            sleep(duration).await;
        });
    }

    async fn execute<T: Reply, F>(&self, request: impl FnOnce(MemoryRegistry) -> F) -> F::Output
    where
        F: Future<Output = Result<T, RegistrationError>>,
    {
        let _turn = self.queue.acquire().await;
        let data = self.data.lock().unwrap().clone();
        let reply = request(data).await?;
        let busy_time = match *self.cost.lock().unwrap() {
            Cost::Free => Duration::ZERO,
            Cost::PerRequest(time) => time,
            Cost::PerListedWorker(time) => time * reply.listed_workers(),
        };
        if !busy_time.is_zero() {
            sleep(busy_time).await;
        }
        Ok(reply)
    }
}

trait Reply: Send + 'static {
    fn listed_workers(&self) -> u32 {
        0
    }
}

impl Reply for Answer {}
impl Reply for Registered {}
impl Reply for HandOffReply {}
impl Reply for () {}

impl Reply for ViewReply {
    fn listed_workers(&self) -> u32 {
        let count = match self {
            Self::View(view) | Self::Changes { view, .. } => view.workers.len(),
            _ => 0,
        };
        count.try_into().expect("a group is small")
    }
}

/// What a link does to requests and answers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Quality {
    Healthy,
    /// Requests arrive at once, and answers take this long.
    Late(Duration),
    /// The mean round trip. Each direction takes between nothing and that time.
    Scattered(Duration),
    /// This percentage of the answers never arrives.
    Lossy(u32),
    /// Requests are refused.
    Cut,
}

/// Clones are the same link.
#[derive(Clone)]
pub(crate) struct Link {
    store: Store,
    quality: Arc<Mutex<Quality>>,
    random: Arc<Mutex<Random>>,
}

impl Link {
    pub(crate) fn new(store: Store, random: Random) -> Self {
        let quality = Arc::new(Mutex::new(Quality::Healthy));
        Self { store, quality, random: Arc::new(Mutex::new(random)) }
    }

    pub(crate) fn set_quality(&self, quality: Quality) {
        *self.quality.lock().unwrap() = quality;
    }

    /// Returns the delay of a request, and that of its answer unless the answer is lost.
    fn draw_delays(&self) -> Result<(Duration, Option<Duration>), RegistrationError> {
        let mut random = self.random.lock().unwrap();
        let quick = millis(1);
        match *self.quality.lock().unwrap() {
            Quality::Cut => Err(RegistrationError::NotExecuted("the link is cut".into())),
            Quality::Lossy(percent) if random.random_ratio(percent, 100) => Ok((quick, None)),
            Quality::Healthy | Quality::Lossy(_) => Ok((quick, Some(quick))),
            Quality::Late(delay) => Ok((quick, Some(delay))),
            Quality::Scattered(mean) => {
                Ok((random.random_range(quick..mean), Some(random.random_range(quick..mean))))
            }
        }
    }

    async fn send<T: Reply, F>(
        &self,
        request: impl FnOnce(MemoryRegistry) -> F + Send + 'static,
    ) -> F::Output
    where
        F: Future<Output = Result<T, RegistrationError>> + Send,
    {
        let (outward, inward) = self.draw_delays()?;
        let store = self.store.clone();
        // A task, because the store executes a request even if its sender has given up.
        let execution = tokio::spawn(async move {
            sleep(outward).await;
            store.execute(request).await
        });
        let reply = execution.await.expect("the store does not panic");
        match inward {
            Some(delay) => sleep(delay).await,
            None => pending().await,
        }
        reply
    }
}

impl PairStore for Link {
    const KIND: &'static str = "link";

    fn recognizes_repeats(&self) -> bool {
        true
    }

    async fn register(
        &self,
        request: n_and_i::Request<'_>,
    ) -> Result<Registered, RegistrationError> {
        // The request borrows its group, but may outlive this call. So the store gets a copy.
        let group = request.group().clone();
        let worker = request.worker();
        let stamp = request.stamp();
        let not_after = request.not_after();
        let key = request.idempotency_key();
        let register = move |data: MemoryRegistry| async move {
            let mut copy = n_and_i::Request::new(&group, stamp, not_after).with_worker(worker);
            if let Some(key) = key {
                copy = copy.with_idempotency_key(key);
            }
            data.register(copy).await
        };
        self.send(register).await
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        let group = group.clone();
        self.send(move |data| async move { data.hand_off(&group, worker, message).await }).await
    }

    async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
        let group = group.clone();
        let release = move |data: MemoryRegistry| async move {
            data.release(&group, worker, left).await;
            Ok(())
        };
        // A release is best effort, so its sender hears of no failure.
        let _ = self.send(release).await;
    }
}

impl LeaseStore for Link {
    const KIND: &'static str = "link";

    async fn execute(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        let group = group.clone();
        self.send(move |data| async move { data.execute(&group, request).await }).await
    }

    async fn execute_view(
        &self,
        group: &Group,
        request: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        let group = group.clone();
        self.send(move |data| async move { data.execute_view(&group, request).await }).await
    }
}
