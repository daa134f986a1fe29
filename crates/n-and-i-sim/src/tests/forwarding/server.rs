//! A worker's HTTP server: the layer, around a handler that tells the ledger what it runs.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::mpsc::UnboundedReceiver;
use futures_util::StreamExt;
use http::header::CONTENT_LENGTH;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use n_and_i::{Handle, Permit};
use n_and_i_tower::{Body, ForwardLayer};
use tower::util::BoxCloneSyncService;
use tower::{Layer, ServiceExt, service_fn};

use super::callers::{id_of, task_of};
use super::network::{Connection, SharedNetwork};
use super::upload::Upload;
use crate::tests::ledger::Job;
use crate::tests::task::Worker;

/// The handler's status if it has started, but could not read the request's body.
pub(super) const ABANDONED: StatusCode = StatusCode::CONFLICT;
/// The layer reads a body of up to this length before it takes a permit on the partition, if the
/// length is declared. So a caller that stalls in such a body cannot hold up a move.
const SMALL_BODY: usize = 64 << 10;

pub(super) type Service = BoxCloneSyncService<Request<Upload>, Response<Body>, Infallible>;

pub(super) struct Server {
    pub(super) service: Service,
    /// The layer's timeout. It is shorter than the time that a group gets to recover, so every
    /// request from a storm has ended when the checks expect the group to work again.
    pub(super) timeout: Duration,
    worker: Arc<Worker>,
    network: SharedNetwork,
}

impl Server {
    pub(super) fn new(handle: Handle, worker: &Arc<Worker>, network: &SharedNetwork) -> Self {
        let timeout = 6 * worker.release.interval + Duration::from_secs(2);
        let replay_limit = worker.random().pick(&[1 << 20, 1 << 20, 1 << 10]);
        let client = service_fn({
            let worker = Arc::clone(worker);
            let network = network.clone();
            move |request| network.clone().send(Arc::clone(&worker), request)
        });
        let handler = service_fn({
            let worker = Arc::clone(worker);
            let network = network.clone();
            move |request| respond(request, Arc::clone(&worker), network.clone())
        });
        let layer = ForwardLayer::new(handle, task_of)
            .with_client(client)
            .with_timeout(timeout)
            .with_replay_limit(replay_limit);
        let service = Service::new(layer.layer(handler));
        Self { service, timeout, worker: Arc::clone(worker), network: network.clone() }
    }

    /// Serves the requests of other workers. Dropping the future breaks their connections.
    pub(super) async fn listen(&self) {
        let connections = self.network.bind(&self.worker);
        accept(connections, self.service.clone()).await;
    }
}

/// Serves all connections concurrently.
///
/// They are not Tokio tasks, because Tokio drops the tasks of a crashed process in an order that
/// depends on a global counter. Their callers would then wake in another order in each run.
pub(super) async fn accept(connections: UnboundedReceiver<Connection>, service: Service) {
    let serve = |(request, reply): Connection| {
        let response = service.clone().oneshot(request);
        async move {
            let Ok(response) = response.await;
            reply.send(response).ok();
        }
    };
    connections.for_each_concurrent(None, serve).await;
}

async fn respond(
    request: Request<Body>,
    worker: Arc<Worker>,
    network: SharedNetwork,
) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    let id = id_of(&head);
    let task = task_of(&head).expect("every request has a key");
    worker.note(format_args!("runs request {id} on task {task}"));
    let expected = network.lock().calls.run(id, &worker);
    let permit = head.extensions.get::<Arc<Permit>>().expect("the layer adds a permit");
    // The ledger fails the run if another worker has the task.
    let job = Job::begin(&worker.ledger, task, worker.owner, permit.token());
    let work = async {
        let began = worker.time.now();
        let body = body.collect().await;
        let is_small = head.headers.contains_key(CONTENT_LENGTH) && expected.len() <= SMALL_BODY;
        let has_waited = worker.time.now() > began;
        worker.check(
            !(is_small && has_waited),
            "a caller holds a permit by stalling in a small body",
        );
        let Ok(body) = body else { return false };
        worker.check(body.to_bytes() == expected, "a request's body has changed on its way");
        let is_slow = worker.chance_in_storm(0.1);
        let duration = worker.up_to(Duration::from_millis(if is_slow { 15_000 } else { 100 }));
        if is_slow {
            worker.disturb(duration);
        }
        worker.time.sleep(duration).await;
        true
    };
    let mut response = Response::new(Body::default());
    // The handler never checks its permit. The layer must cancel it in time.
    if work.await {
        job.commit();
    } else {
        *response.status_mut() = ABANDONED;
    }
    Ok(response)
}
