//! The part of `shutdown_signal` that the adapters for smol and async-std share.
//!
//! All calls await one future, which owns the process's only listener. So a call needs no file
//! descriptor of its own, and a signal that arrives while no call is waiting stays in the
//! listener's queue.
//!
//! Whichever call is polled also polls that future. A spawned task would complete no call while its
//! executor is blocked, and a thread would be lost if the process daemonizes.
//!
//! The adapter for Tokio cannot use this module, because each of its listeners belongs to a runtime.

use std::future::poll_fn;
use std::io;
use std::sync::{Mutex, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt, Stream, StreamExt};

use crate::mutex::lock;
use crate::runtime::yield_now;

/// Signals within this window count as one. GNU `timeout`, for example, sends its signal both to
/// the process and to its process group, and `uv run` repeats a SIGINT after 200 ms.
const DEBOUNCE: Duration = if cfg!(unix) { Duration::from_millis(500) } else { Duration::ZERO };
/// The conventional exit code after SIGINT.
const INTERRUPTED: i32 = 130;

/// Completes once the stream that `listen` opens has yielded a signal. After that, a task on
/// `spawn` exits the process if the stream yields `interrupt`.
///
/// Only the arguments of the process's first call are used.
pub async fn wait<S, L>(
    listen: fn() -> io::Result<L>,
    interrupt: S,
    spawn: fn(BoxFuture<'static, ()>),
) where
    S: PartialEq + Send + Sync + 'static,
    L: Stream<Item = io::Result<S>> + Send + Unpin + 'static,
{
    static FIRST_SIGNAL: OnceLock<FirstSignal> = OnceLock::new();

    let first_signal = FIRST_SIGNAL.get_or_init(|| {
        FirstSignal::new(async move {
            // Opening fails if no file descriptor is free. The next poll then tries again.
            let mut signals = poll_fn(|_| listen().map_or(Poll::Pending, Poll::Ready)).await;
            receive(&mut signals, &interrupt).await;
            // This runs only in the poll of a call that completes. So a program whose worker has
            // ended without a signal can handle Ctrl-C itself.
            spawn(exit_on_interrupt(signals, interrupt, Instant::now()).boxed());
        })
    });
    first_signal.wait().await;
}

/// The future that all calls await.
struct FirstSignal(Mutex<Shared<BoxFuture<'static, ()>>>);

impl FirstSignal {
    fn new(future: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(Mutex::new(future.boxed().shared()))
    }

    async fn wait(&self) {
        let mut shared = lock(&self.0).clone();
        if shared.peek().is_some() {
            // A loop may select on a new call in each iteration. Yield, so that it cannot starve
            // the driver.
            return yield_now().await;
        }
        poll_fn(|cx| {
            // While one thread polls a `Shared`, the others get `Pending`, and rely on that thread
            // to poll again if the signal has just arrived. But its loop may have stopped by then,
            // so take turns.
            let _turn = lock(&self.0);
            shared.poll_unpin(cx)
        })
        .await;
    }
}

async fn exit_on_interrupt<S: PartialEq>(
    mut signals: impl Stream<Item = io::Result<S>> + Unpin,
    interrupt: S,
    first_at: Instant,
) {
    loop {
        let has_interrupt = receive(&mut signals, &interrupt).await;
        if has_interrupt && first_at.elapsed() >= DEBOUNCE {
            std::process::exit(INTERRUPTED)
        }
    }
}

/// Waits for a signal, and consumes all that are queued. Returns whether one of them is
/// `interrupt`. An error does not count as a signal.
///
/// The queue does not record when a signal arrived. If a duplicate of the first signal stayed in
/// the queue, a busy executor might read it only after [`DEBOUNCE`]. It would then count as a
/// second signal, and the process would exit without handing its tasks over.
async fn receive<S: PartialEq>(
    signals: &mut (impl Stream<Item = io::Result<S>> + Unpin),
    interrupt: &S,
) -> bool {
    poll_fn(|cx| {
        let mut has_signal = false;
        let mut has_interrupt = false;
        while let Poll::Ready(Some(Ok(signal))) = signals.poll_next_unpin(cx) {
            has_signal = true;
            has_interrupt |= signal == *interrupt;
        }
        if has_signal { Poll::Ready(has_interrupt) } else { Poll::Pending }
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    #[test]
    fn a_call_completes_if_the_signal_arrives_during_the_last_poll_of_another_call() {
        let (arrives, has_arrived) = mpsc::channel();
        let first_signal = FirstSignal::new(async move {
            // The first poll has found no signal, but one arrives before that poll returns.
            arrives.send(()).unwrap();
            thread::sleep(Duration::from_millis(100));
            yield_now().await;
        });
        thread::scope(|scope| {
            scope.spawn(|| assert_eq!(first_signal.wait().now_or_never(), None));
            has_arrived.recv().unwrap();
            assert_eq!(first_signal.wait().now_or_never(), Some(()));
        });
    }
}
