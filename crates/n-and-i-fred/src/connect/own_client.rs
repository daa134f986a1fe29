//! The task and the thread that run a client of the registry's own. Each ends when it is dropped.

use std::io;
use std::thread;

use fred::clients::Client;
use fred::interfaces::ClientLike;
use n_and_i::redis_url::startup::RETRY_DELAY;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Keeps the client of `FredRegistry::connect` running. Dropping this closes its connections.
pub(crate) struct OwnClient {
    _task: ClientTask,
    _thread: Option<RuntimeThread>,
}

impl OwnClient {
    pub(super) fn new(task: ClientTask, thread: Option<RuntimeThread>) -> Self {
        Self { _task: task, _thread: thread }
    }
}

/// The task that drives a client's connections.
///
/// Dropping this aborts the task. It does not call fred's `quit`, which waits for a reply that an
/// unresponsive server never sends.
pub(super) struct ClientTask {
    _supervisor: AbortOnDrop<()>,
}

impl ClientTask {
    pub(super) fn spawn(client: Client) -> Self {
        let supervisor = tokio::spawn(async move {
            // fred ends its task after an error that it treats as fatal, for example if a server
            // without cluster support has taken over the address of a node. The service has no
            // access to this client, so only we can start it again. fred has already reported the
            // error to the client's listeners.
            loop {
                let mut task = AbortOnDrop(client.connect());
                _ = (&mut task.0).await;
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
        Self { _supervisor: AbortOnDrop(supervisor) }
    }
}

struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// A thread with a Tokio runtime, for a service that has none. Dropping this ends the thread, which
/// cancels all tasks of the runtime.
pub(super) struct RuntimeThread {
    pub(super) handle: Handle,
    _keep_running: oneshot::Sender<()>,
}

impl RuntimeThread {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (keep_running, dropped) = oneshot::channel();
        thread::Builder::new().name("n-and-i-fred".to_owned()).spawn(move || {
            _ = runtime.block_on(dropped);
        })?;
        Ok(Self { handle, _keep_running: keep_running })
    }
}
