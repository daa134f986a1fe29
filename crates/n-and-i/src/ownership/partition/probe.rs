//! Implements `Partition::live`, and detects whether the work is also waiting for something else.
//!
//! This matters after the lease has expired, because work may outlive the drain window only if it
//! is not running a job.
//!
//! In `join!(a(&partition), b(&partition))`, one branch can wait in `live()` while the other is in
//! a job. Both use the same handle, so the handle does not reveal the job. But every pending future
//! has to keep a clone of the waker. So a [`Probe`] polls the work with its own waker, and counts
//! that waker's clones. If there are more clones than pending `live()` calls, the work is also
//! waiting for something else, which could be a job.
//!
//! A combinator such as `FuturesUnordered` keeps a single clone for all its futures, so they do not
//! show up in that count. If `live()` is called inside such a combinator, on a handle that another
//! loop may share, [`Loops`](loops::Loops) therefore treats the handle as busy.
//!
//! No other module inspects wakers or addresses. Work that never calls `live()` does not depend on
//! this module.

pub(super) mod loops;

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use super::holders::Holder;
use super::shared::HolderGuard;
use crate::runtime::poll_while;
use loops::Caller;

thread_local! {
    /// The innermost poll of a probe that is in progress on this thread.
    static POLLING: Cell<Option<Polling>> = const { Cell::new(None) };
}

/// Describes a probe's poll in progress. The `live()` calls inside the work use it to report to the
/// probe.
#[derive(Clone, Copy)]
struct Polling {
    /// The address of the work's `SharedLife`. It tells whether a call of `live()` is about the
    /// partition whose work is being polled, or about another.
    life: usize,
    /// The address of the waker with which the work is polled.
    waker: usize,
    /// How many `live()` calls keep that waker.
    waits: usize,
}

/// Polls the work of a supervisor. One probe lasts for at most one lapse.
pub(super) struct Probe {
    /// The address of the work's `SharedLife`, for [`Polling::life`].
    life: usize,
    /// The waker whose clones are counted. It is reused across polls, because some reactors wake
    /// the old waker whenever they replace it. With a new waker for each poll, the task would spin.
    relay: Option<Arc<Relay>>,
    /// How many `live()` calls were pending after the previous poll.
    waits: usize,
}

impl Probe {
    pub(super) fn new(supervisor: &HolderGuard) -> Self {
        Self { life: life_address(supervisor), relay: None, waits: 0 }
    }

    /// Polls `work` outside a lapse. No wakers are counted then, but the poll still sets
    /// [`POLLING`], which [`identify_caller`] needs.
    pub(super) fn poll<F: Future>(&self, work: Pin<&mut F>, cx: &Context<'_>) -> Poll<F::Output> {
        self.poll_counting(work, cx.waker()).0
    }

    /// Polls `work` during a lapse.
    ///
    /// The second value is true if the work is waiting in `live()` and may also be waiting for
    /// something else, which could be a job. It is false if no `live()` call is pending in this
    /// future. In that case, the work's other holders determine whether it is busy.
    pub(super) fn poll_lapsed<F: Future>(
        &mut self,
        work: Pin<&mut F>,
        cx: &Context<'_>,
    ) -> (Poll<F::Output>, bool) {
        // Reuse the relay, unless the task's waker has changed.
        let relay = self.relay.take().filter(|relay| relay.task.data() == cx.waker().data());
        let relay = relay.unwrap_or_else(|| {
            Arc::new(Relay { task: cx.waker().clone(), was_woken: false.into() })
        });
        relay.was_woken.store(false, Ordering::SeqCst);
        let (polled, waits) = self.poll_counting(work, &Waker::from(Arc::clone(&relay)));
        // One reference is `relay` itself, and all others are wakers that the work has kept. A
        // future that yields by waking itself is busy but keeps no waker, so check `was_woken` too.
        let kept_wakers = Arc::strong_count(&relay) - 1;
        let only_waits = kept_wakers == waits && !relay.was_woken.load(Ordering::SeqCst);
        if std::mem::replace(&mut self.waits, waits) == waits {
            self.relay = Some(relay);
        } else {
            // A loop has started or stopped waiting, so a job may have just ended. If that job
            // cancelled an operation, the operation may have left a clone of the waker behind,
            // which would look like a running job. So poll again with a new waker.
            cx.waker().wake_by_ref();
        }
        (polled, waits > 0 && !only_waits)
    }

    /// Polls `work`. Also returns how many `live()` calls keep `waker`.
    fn poll_counting<F: Future>(
        &self,
        work: Pin<&mut F>,
        waker: &Waker,
    ) -> (Poll<F::Output>, usize) {
        let polling = Polling { life: self.life, waker: waker.data().addr(), waits: 0 };
        let _restore = Restore(POLLING.replace(Some(polling)));
        let polled = work.poll(&mut Context::from_waker(waker));
        (polled, POLLING.get().map_or(0, |polling| polling.waits))
    }
}

/// Waits until the partition is live or lost, and returns whether it is live. The calling loop
/// counts as idle while it waits, and as being in a job once it gets `true`.
pub(super) async fn live(guard: &HolderGuard) -> bool {
    let caller = identify_caller(guard).await;
    loop {
        match guard.ask(|life| life.verdict()) {
            Some(true) => break,
            Some(false) => return false,
            None => PendingLive::new(guard, caller).verdict().await,
        }
    }
    guard.update(|holder| holder.loops.admit(caller));
    true
}

/// Returns an identity for the loop that calls `live()`. Completes on its first poll.
fn identify_caller(guard: &HolderGuard) -> impl Future<Output = Caller> + use<> {
    let life = life_address(guard);
    // The closure stores this byte inside the caller's pinned future. Its address therefore differs
    // between concurrent calls, and repeats when a loop calls again.
    let marker = 0_u8;
    poll_fn(move |cx| {
        let waker = cx.waker().data().addr();
        let call = (&raw const marker).addr();
        Poll::Ready(match POLLING.get() {
            Some(polling) if polling.life == life && polling.waker == waker => Caller::Probed,
            Some(_) => Caller::Hidden { waker, call },
            None => Caller::Spawned { waker, call },
        })
    })
}

/// Returns a number that is the same for all holders of one run of work, and differs between runs
/// that exist at the same time.
fn life_address(guard: &HolderGuard) -> usize {
    Arc::as_ptr(&guard.shared).addr()
}

/// A pending call of `live()`. The calling loop counts as waiting until this guard is dropped, so
/// the wait also ends if the call is cancelled.
struct PendingLive<'a>(&'a HolderGuard);

impl<'a> PendingLive<'a> {
    fn new(guard: &'a HolderGuard, caller: Caller) -> Self {
        guard.update(|holder| begin_wait(holder, caller));
        Self(guard)
    }

    /// Completes when the partition is back or lost.
    async fn verdict(self) {
        let shared = &self.0.shared;
        let mut listener = None;
        let is_undecided = || shared.update(|life, _| life.verdict().is_none());
        poll_fn(|cx| {
            let polled = poll_while(cx, &shared.changed, &mut listener, is_undecided);
            if polled.is_pending() {
                count_wait(cx.waker());
            }
            polled
        })
        .await;
    }
}

impl Drop for PendingLive<'_> {
    fn drop(&mut self) {
        self.0.update(|holder| holder.loops.end_wait());
    }
}

/// Records that a loop on this holder begins to wait in `live()`.
fn begin_wait(holder: &mut Holder, caller: Caller) {
    holder.loops.begin_wait(caller);
    // A holder remembers that it has seen the lease end, because its loop may have quit, in which
    // case the work must restart. This loop is now waiting, so it has not quit, and the flag can be
    // cleared. Keep the flag if another loop may be using the same handle, because that loop could
    // be the one that quit.
    if !holder.loops.may_be_in_job() {
        holder.forget_end();
    }
}

/// Counts a pending `live()` call that holds a clone of `waker`. Does nothing unless `waker` is the
/// one that the current probe is counting.
fn count_wait(waker: &Waker) {
    if let Some(polling) = POLLING.get()
        && polling.waker == waker.data().addr()
    {
        POLLING.set(Some(Polling { waits: polling.waits + 1, ..polling }));
    }
}

/// A waker that forwards to the task's. Its reference count shows how many clones the work keeps.
struct Relay {
    task: Waker,
    was_woken: AtomicBool,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

/// Puts the previous value of [`POLLING`] back, even after a panic. Probes nest if one supervisor
/// runs inside another's work.
struct Restore(Option<Polling>);

impl Drop for Restore {
    fn drop(&mut self) {
        POLLING.set(self.0);
    }
}

/// What `live()` does to a holder, for the tests of the state machine.
#[cfg(test)]
impl Holder {
    pub(super) fn begin_wait(&mut self) {
        begin_wait(self, Caller::Probed);
    }

    pub(super) fn end_wait(&mut self) {
        self.loops.end_wait();
    }
}
