//! HTTP requests through the real `ForwardLayer`, in every process of the stack simulation.
//!
//! The layer uses Tokio's timers, which the simulator cannot see. So each process has a Tokio
//! [scheduler](super::scheduler) whose paused clock follows the simulation's, and wakes up every
//! [`TICK`]. Tokio's timers fire, and messages from other processes arrive, at the next wake-up. A
//! suspended process does not wake up, so it accepts connections and answers nothing, like a real
//! one.

mod callers;
mod network;
mod search;
mod server;
mod staging;
mod upload;

use std::sync::Arc;
use std::time::Duration;

use futures_lite::future::or;
use n_and_i::Handle;

use super::task::Worker;
pub(super) use network::SharedNetwork;
use server::Server;

/// The longest time that a message or a Tokio timer waits for a running process.
const TICK: Duration = Duration::from_millis(200);
/// How long a server outlives its consumer.
const LINGER: Duration = Duration::from_millis(500);

/// Runs the `consumer`, and beside it a server with the layer and its callers.
pub(super) async fn beside(
    consumer: impl Future<Output = ()>,
    handle: Handle,
    worker: Arc<Worker>,
    network: SharedNetwork,
) {
    let process = async {
        consumer.await;
        worker.time.sleep(LINGER).await;
    };
    let ticks = async {
        loop {
            worker.time.sleep(TICK).await;
        }
    };
    let server = Server::new(handle, &worker, &network);
    let callers = callers::call(&server, &worker, &network);
    or(process, or(ticks, or(server.listen(), callers))).await;
}
