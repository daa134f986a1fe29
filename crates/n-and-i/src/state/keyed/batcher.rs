//! Combines calls that have to wait into batches, so that they share one query.
//!
//! No task is spawned. Instead, every call in a batch polls the batch's future. The batch therefore
//! runs for as long as any of its calls is waiting, and is cancelled when the last of them is
//! dropped.

mod relay;

use std::fmt;
use std::mem;
use std::sync::{Arc, Mutex};

use async_lock::Semaphore;
use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, Shared, WeakShared, select};

use crate::mutex::lock;
use relay::{Caller, Relay};

/// A request in a batch, with the channel for its response.
pub type Pending<Request, Response> = (Request, oneshot::Sender<Response>);

/// The requests of a batch, or `None` once it has started.
type Requests<Request, Response> = Arc<Mutex<Option<Vec<Pending<Request, Response>>>>>;
type Run = BoxFuture<'static, ()>;

/// Groups requests into batches, and limits how many batches run at once.
///
/// Below that limit, a request starts immediately. Otherwise it joins a batch with the other
/// waiting requests. The batcher never delays a request in order to fill a batch, unless you set a
/// [pause](Self::with_pause).
pub struct Batcher<Request, Response> {
    turns: Arc<Semaphore>,
    max_size: usize,
    pause: Option<fn() -> Run>,
    /// The newest batch, which further requests join until it starts or is full.
    newest: Mutex<Option<Batch<Request, Response>>>,
}

struct Batch<Request, Response> {
    requests: Requests<Request, Response>,
    run: WeakShared<Run>,
    relay: Arc<Relay>,
}

impl<Request: Send + 'static, Response: Send + 'static> Batcher<Request, Response> {
    /// Creates a batcher that runs up to `concurrency` batches of up to `max_size` requests.
    pub fn new(concurrency: usize, max_size: usize) -> Self {
        let turns = Arc::new(Semaphore::new(concurrency));
        Self { turns, max_size, pause: None, newest: Mutex::new(None) }
    }

    /// Makes a new batch await `pause` before it starts, unless no other batch is waiting or
    /// running.
    ///
    /// Requests tend to arrive in bursts, because a batch answers many callers at once. Without a
    /// pause, the first few requests of a burst would each start a batch of their own and use up
    /// the concurrency limit. All the others would then have to wait for a whole query.
    #[must_use]
    pub fn with_pause(self, pause: fn() -> BoxFuture<'static, ()>) -> Self {
        Self { pause: Some(pause), ..self }
    }

    /// Adds a request to a batch, and returns its response. Returns `None` if the batch has sent no
    /// response to it.
    ///
    /// `run` is used only if this request opens a new batch. It is called when that batch may
    /// start, with all of the batch's requests that have not been cancelled. It may send each
    /// response as soon as that response is ready.
    pub async fn call<F>(
        &self,
        request: Request,
        run: impl FnOnce(Vec<Pending<Request, Response>>) -> F + Send + 'static,
    ) -> Option<Response>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (sender, response) = oneshot::channel();
        let (batch, _caller) = self.join((request, sender), run);
        match select(batch, response).await {
            Either::Left(((), response)) => response.await.ok(),
            Either::Right((response, _)) => response.ok(),
        }
    }

    /// Adds a request to the newest batch, or opens another. Returns that batch's future, and a
    /// guard to keep while polling it.
    fn join<F>(
        &self,
        pending: Pending<Request, Response>,
        run: impl FnOnce(Vec<Pending<Request, Response>>) -> F + Send + 'static,
    ) -> (Shared<Run>, Caller)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut newest = lock(&self.newest);
        if let Some(batch) = &*newest
            && let Some(requests) = &mut *lock(&batch.requests)
            && requests.len() < self.max_size
            && let Some(run) = batch.run.upgrade()
        {
            requests.push(pending);
            return (run, batch.relay.caller());
        }
        let requests = Arc::new(Mutex::new(Some(vec![pending])));
        // Each batch that waits or runs holds a reference to `turns`.
        let is_alone = Arc::strong_count(&self.turns) == 1;
        let pause = if is_alone { None } else { self.pause };
        let run = run_in_turn(pause, Arc::clone(&self.turns), Arc::clone(&requests), run);
        let relay = Arc::new(Relay::default());
        let caller = relay.caller();
        let run = Arc::clone(&relay).watch(run).boxed().shared();
        let batch = run.downgrade().map(|run| Batch { requests, run, relay });
        // Drop the replaced batch outside the lock. It may own cancelled requests, whose
        // destructors are the user's code.
        let replaced = mem::replace(&mut *newest, batch);
        drop(newest);
        drop(replaced);
        (run, caller)
    }
}

async fn run_in_turn<Request, Response, F: Future<Output = ()>>(
    pause: Option<fn() -> Run>,
    turns: Arc<Semaphore>,
    requests: Requests<Request, Response>,
    run: impl FnOnce(Vec<Pending<Request, Response>>) -> F,
) {
    if let Some(pause) = pause {
        pause().await;
    }
    let _turn = turns.acquire().await;
    let mut requests = lock(&requests).take().unwrap_or_default();
    requests.retain(|(_, response)| !response.is_canceled());
    if !requests.is_empty() {
        run(requests).await;
    }
}

impl<Request, Response> fmt::Debug for Batcher<Request, Response> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batcher").field("max_size", &self.max_size).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Wake, Waker};

    use super::*;

    /// Doubles numbers, one batch at a time. A batch ends only while `gate` is unlocked.
    struct Doubler {
        batcher: Batcher<u32, u32>,
        gate: Arc<async_lock::Mutex<()>>,
        batches: Arc<Mutex<Vec<Vec<u32>>>>,
    }

    impl Doubler {
        fn start(&self, number: u32) -> Pin<Box<impl Future<Output = Option<u32>>>> {
            let (gate, batches) = (Arc::clone(&self.gate), Arc::clone(&self.batches));
            let mut call = Box::pin(self.batcher.call(number, async move |batch| {
                lock(&batches).push(batch.iter().map(|(number, _)| *number).collect());
                drop(gate.lock().await);
                for (number, response) in batch {
                    response.send(2 * number).ok();
                }
            }));
            assert!(call.as_mut().now_or_never().is_none());
            call
        }
    }

    #[derive(Default)]
    struct WakeUps(AtomicUsize);

    impl Wake for WakeUps {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Otherwise a batch whose callers leave one by one would take quadratic time.
    #[test]
    fn cancelling_calls_in_a_queued_batch_wakes_no_other_caller() {
        let batcher = Batcher::new(1, 500);
        let doubler = Doubler { batcher, gate: Arc::default(), batches: Arc::default() };
        let _closed = doubler.gate.try_lock();
        let _earlier_batch = doubler.start(0);
        let wake_ups = Arc::new(WakeUps::default());
        let waker = Waker::from(Arc::clone(&wake_ups));
        let mut calls: Vec<_> = (1..=500).map(|number| doubler.start(number)).collect();
        for call in &mut calls {
            assert!(call.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }
        drop(calls);
        assert_eq!(wake_ups.0.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn queued_calls_share_a_batch_that_runs_even_if_its_first_caller_cancels() {
        let batcher = Batcher::new(1, 3);
        let doubler = Doubler { batcher, gate: Arc::default(), batches: Arc::default() };
        let closed = doubler.gate.try_lock();
        let mut calls: Vec<_> = (1..=5).map(|number| doubler.start(number)).collect();
        drop(calls.remove(1));
        drop(closed);

        let responses = futures_lite::future::block_on(futures_util::future::join_all(calls));
        assert_eq!(responses, [2, 6, 8, 10].map(Some));
        assert_eq!(*lock(&doubler.batches), [vec![1], vec![3, 4], vec![5]]);
    }
}
