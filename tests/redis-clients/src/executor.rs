//! Wraps Tokio, smol and async-std in one type, so that a blocking test can run futures on any of
//! them.

use std::pin::Pin;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use n_and_i::{Config, Peers};
use n_and_i_test_support::Sharing;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::registry::AnyRegistry;

/// How long a test waits for a future. Only a hang takes this long.
const LIMIT: Duration = Duration::from_secs(60);

/// The async runtime that a test runs its workers on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Runtime {
    /// Tokio, with threads of the test's own.
    Tokio,
    /// Tokio, with a single thread for everything.
    TokioCurrentThread,
    /// smol's global executor.
    Smol,
    /// async-std's executor.
    AsyncStd,
}

impl Runtime {
    /// Returns the variant of this runtime that runs all Redis connections on one thread.
    pub(crate) fn single_threaded(self) -> Self {
        if self == Self::Tokio { Self::TokioCurrentThread } else { self }
    }

    /// Completes after this time. To be polled on this runtime.
    pub(crate) fn sleep(self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        match self {
            Self::Tokio | Self::TokioCurrentThread => {
                Box::pin(async move { tokio::time::sleep(duration).await })
            }
            Self::Smol => Box::pin(async move {
                smol::Timer::after(duration).await;
            }),
            Self::AsyncStd => Box::pin(async_std::task::sleep(duration)),
        }
    }
}

/// A runtime that runs on background threads, so that the test's own thread can block.
#[derive(Debug)]
pub(crate) struct Executor {
    runtime: Runtime,
    /// The Tokio runtime, which shuts down when the token is dropped. `None` for smol and
    /// async-std, whose executors are global.
    tokio: Option<(Handle, Token)>,
}

impl Executor {
    /// Starts a Tokio runtime, or uses the global executor of smol or async-std.
    pub(crate) fn start(runtime: Runtime) -> Self {
        let builder = match runtime {
            Runtime::Tokio => Some(Builder::new_multi_thread()),
            Runtime::TokioCurrentThread => Some(Builder::new_current_thread()),
            Runtime::Smol | Runtime::AsyncStd => None,
        };
        let tokio = builder.map(|mut builder| {
            let tokio = builder.worker_threads(2).enable_all().build().expect("a Tokio runtime");
            let handle = tokio.handle().clone();
            let (token, dropped) = oneshot::channel();
            thread::spawn(move || {
                // Run until the token is dropped, which the channel reports as an error.
                drop(tokio.block_on(dropped));
                tokio.shutdown_background();
            });
            (handle, Token { _token: token })
        });
        Self { runtime, tokio }
    }

    /// Returns the kind of runtime.
    pub(crate) fn runtime(&self) -> Runtime {
        self.runtime
    }

    /// Runs the future to its end, or for as long as the returned token is kept.
    #[must_use]
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> Token {
        let (token, dropped) = oneshot::channel();
        let until_dropped = async { drop(dropped.await) };
        self.detach(futures_lite::future::or(until_dropped, future));
        Token { _token: token }
    }

    /// Runs the future to its end.
    pub(crate) fn detach(&self, future: impl Future<Output = ()> + Send + 'static) {
        match (self.runtime, &self.tokio) {
            (_, Some((tokio, _))) => drop(tokio.spawn(future)),
            (Runtime::Smol, _) => smol::spawn(future).detach(),
            (_, None) => drop(async_std::task::spawn(future)),
        }
    }

    /// Runs the future, and blocks until it returns its output.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> T {
        self.begin(future).wait()
    }

    /// Spawns the future, and returns a handle to wait for its output.
    pub(crate) fn begin<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Begun<T> {
        let (sender, receiver) = mpsc::channel();
        // Sending fails if the test has stopped waiting after `LIMIT`.
        self.detach(async move { drop(sender.send(future.await)) });
        Begun(receiver)
    }

    /// Lets the tasks of Redis connections handle what has already arrived on their sockets.
    ///
    /// Each timer takes one turn of the event loop, so a stall cannot shorten this wait as it could
    /// a single sleep. That holds only if the tasks run on one thread.
    pub(crate) fn handle_pending_io(&self) {
        const TURNS: u32 = 20;
        let runtime = self.runtime;
        if runtime == Runtime::AsyncStd {
            // Under async-std, redis-rs runs its connections on smol.
            return Self::start(Runtime::Smol).handle_pending_io();
        }
        for _ in 0..TURNS {
            self.run(runtime.sleep(Duration::from_millis(5)));
        }
    }

    /// Starts a worker through the `discover` function of this runtime's adapter.
    pub(crate) fn discover<S: Sharing>(
        &self,
        registry: AnyRegistry,
        config: Config<S>,
    ) -> Peers<S> {
        let registry = S::registry(registry);
        match (self.runtime, &self.tokio) {
            (_, Some((tokio, _))) => {
                let _entered = tokio.enter();
                n_and_i_tokio::discover(registry, config).expect("a Tokio runtime")
            }
            (Runtime::Smol, _) => n_and_i_smol::discover(registry, config),
            (_, None) => n_and_i_async_std::discover(registry, config),
        }
    }
}

/// A handle to the output of a spawned future.
#[derive(Debug)]
pub(crate) struct Begun<T>(mpsc::Receiver<T>);

impl<T> Begun<T> {
    /// Blocks until the future completes. Panics after `LIMIT`.
    pub(crate) fn wait(self) -> T {
        self.0.recv_timeout(LIMIT).expect("the future completes")
    }
}

/// Keeps a spawned future or a Tokio runtime alive. Dropping the token cancels it.
#[derive(Debug)]
pub(crate) struct Token {
    _token: oneshot::Sender<()>,
}
