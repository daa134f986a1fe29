//! The HTTP server for the metrics.
//!
//! The server runs on its own thread, so that a scraper cannot delay a renewal or a kill.
//!
//! The exporter's built-in server is not used, because it accepts any number of connections. They
//! could use up the file descriptors that the worker needs to reach its store or to start a
//! program.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;
use std::{io, net, thread};

use hyper::Response;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// The maximum number of open connections. When another one arrives, the oldest is closed.
const MAX_CONNECTIONS: usize = 16;
/// An upper bound on the server's file descriptors: the connections, and a few for the listener and
/// the runtime.
pub(in crate::exec) const MAX_FILES: u64 = MAX_CONNECTIONS as u64 + 8;
/// The delay before retrying an `accept` that has failed, for example because there are no free
/// file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const UPKEEP_PERIOD: Duration = Duration::from_secs(5);

/// Serves the metrics until the process exits.
pub(super) fn spawn(listener: net::TcpListener, recorder: PrometheusHandle) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Leak the runtime, since the server is never stopped. This also keeps an early return below
    // from dropping it inside the worker's runtime, which would panic.
    let runtime = &*Box::leak(Box::new(runtime));
    let listener = {
        let _context = runtime.enter();
        TcpListener::from_std(listener)?
    };
    runtime.spawn(run_upkeep(recorder.clone()));
    let serve = move || runtime.block_on(accept(listener, recorder));
    thread::Builder::new().name("metrics".to_owned()).spawn(serve)?;
    Ok(())
}

/// Sorts the histograms' samples into their buckets. If nobody scrapes, the recorder would otherwise
/// keep every sample.
async fn run_upkeep(recorder: PrometheusHandle) -> Infallible {
    loop {
        sleep(UPKEEP_PERIOD).await;
        recorder.run_upkeep();
    }
}

async fn accept(listener: TcpListener, recorder: PrometheusHandle) -> Infallible {
    let mut connections = VecDeque::<JoinHandle<()>>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        // Close the oldest connection instead of refusing the new one. Otherwise a few idle clients
        // would lock Prometheus out.
        if connections.len() >= MAX_CONNECTIONS
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
            // Wait for the aborted task, because its file descriptor is closed only once it has
            // ended.
            let _ = oldest.await;
        }
        connections.push_back(tokio::spawn(answer(stream, recorder.clone())));
    }
}

/// Answers one request, whatever its path, and closes the connection.
async fn answer(stream: TcpStream, recorder: PrometheusHandle) {
    let render = service_fn(move |_request| {
        let response = Response::builder().header(CONTENT_TYPE, "text/plain; version=0.0.4");
        ready(response.body(recorder.render()))
    });
    let connection =
        http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), render);
    // Ignore errors. If a scrape fails, the scraper reports that.
    let _ = connection.await;
}
