//! The network between the processes: who answers at each address, and what becomes of a request.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures_channel::oneshot;
use futures_lite::future::or;
use http::{Request, Response};
use http_body::Body as _;
use http_body_util::BodyExt;
use n_and_i::WorkerId;
use n_and_i::partitions::View;
use n_and_i_core::partitions::placement::{Note, UnreachableAddress};
use n_and_i_tower::Body;

use super::callers::Calls;
use super::staging::Staging;
use super::upload::{Upload, Uploader, upload};
use crate::Time;
use crate::random::Random;
use crate::tests::ledger::SharedLedger;
use crate::tests::requests::address;
use crate::tests::task::Worker;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A request that has reached a server, and the way back for its response.
pub(super) type Connection = (Request<Upload>, oneshot::Sender<Response<Body>>);

/// A broken variant, which the checks must catch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Defect {
    /// A proxy removes the header that names the intended worker.
    StripsRecipient,
    /// The client reports a connection that broke after the request as one that was refused.
    CallsResetRefused,
    /// The client reports a delivered request as a 503 of the owner.
    CallsResetUnavailable,
    /// No connection comes about, even after the storm.
    StaysDown,
}

#[derive(Clone)]
pub(in crate::tests) struct SharedNetwork(Arc<Mutex<Network>>);

pub(super) struct Network {
    pub(super) calls: Calls,
    endpoints: BTreeMap<String, Endpoint>,
    staging: Staging,
    /// The workers whose address is blocked in storms, although they run.
    blocked: BTreeSet<WorkerId>,
    /// The probability that a new worker's address is among the `blocked` ones.
    blocked_share: f64,
    /// The probability that a connection breaks in a storm, after the request was sent.
    resets: f64,
    defect: Option<Defect>,
    ledger: SharedLedger,
    random: Random,
}

/// What is at an address.
#[derive(Clone)]
enum Endpoint {
    Worker(WorkerId, UnboundedSender<Connection>),
    /// A replica of another group, `staging`, has taken over the address.
    Staging,
    /// The host refuses connections.
    Closed,
    /// The host is gone, so connections time out.
    Vanished,
}

impl SharedNetwork {
    pub(super) fn new(ledger: &SharedLedger, mut random: Random, defect: Option<Defect>) -> Self {
        Self(Arc::new(Mutex::new(Network {
            calls: Calls::default(),
            endpoints: BTreeMap::new(),
            staging: Staging::start(ledger.clone()),
            blocked: BTreeSet::new(),
            blocked_share: random.pick(&[0.0, 0.3, 0.9]),
            resets: random.pick(&[0.0, 0.05, 0.2]),
            defect,
            ledger: ledger.clone(),
            random,
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Network> {
        self.0.lock().unwrap()
    }

    /// Lets the other group catch up with the true time.
    pub(in crate::tests) fn advance_to(&self, now: Duration) {
        self.lock().staging.advance_to(now);
    }

    /// Whether a request that must succeed is under way, so that the next storm has to wait.
    pub(in crate::tests) fn has_calm_calls(&self) -> bool {
        self.lock().calls.has_calm()
    }

    /// Checks that the workers' notes call a worker unreachable only if its address was blocked. A
    /// crash, a stall or a deployment must not raise that alarm.
    pub(in crate::tests) fn check_notes(&self, view: &View) {
        let network = self.lock();
        let mut ledger = network.ledger.lock();
        let notes = view.workers.iter().filter_map(|worker| worker.note.as_ref());
        for id in notes.flat_map(|note| Note::decode(note.text()).unreachable) {
            if !network.blocked.contains(&id) {
                ledger.fail(&format!("false alarm: a note calls {id} unreachable"));
            }
        }
        ledger.count("unreachable addresses", UnreachableAddress::all_in(view).len() as u64);
    }

    /// Accepts connections at the worker's address, until the receiver is dropped.
    pub(super) fn bind(&self, worker: &Worker) -> UnboundedReceiver<Connection> {
        let network = &mut *self.lock();
        let process = worker.ledger.lock().history.pods[worker.owner.pod].who.id();
        let id = Time::worker_id(process, worker.owner.worker);
        let stays_down = network.defect == Some(Defect::StaysDown);
        if stays_down || network.random.chance(network.blocked_share) {
            network.blocked.insert(id);
        }
        let (sender, receiver) = unbounded();
        network.endpoints.insert(address(worker.owner), Endpoint::Worker(id, sender));
        receiver
    }

    /// The layer's HTTP client.
    pub(super) async fn send(
        self,
        sender: Arc<Worker>,
        request: Request<Body>,
    ) -> io::Result<Response<Body>> {
        let (mut head, body) = request.into_parts();
        let (defect, resets) = {
            let network = self.lock();
            (network.defect, network.resets)
        };
        if defect == Some(Defect::StripsRecipient) {
            head.headers.remove("n-and-i-recipient");
        }
        let server = self.connect(&sender, head.uri.authority().unwrap().as_str()).await?;
        let (uploader, upload) = upload(body.size_hint().exact());
        let (reply, response) = oneshot::channel();
        let connection = (Request::from_parts(head, upload), reply);
        server.unbounded_send(connection).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        if sender.chance_in_storm(resets) {
            sender.ledger.lock().count("broken connections", 1);
            let delay = sender.up_to(Duration::from_secs(1));
            let breaks = async {
                sender.time.sleep(delay).await;
                io::Error::from(io::ErrorKind::ConnectionReset)
            };
            let error = or(transmit(body, uploader), breaks).await;
            return match defect {
                Some(Defect::CallsResetRefused) => Err(io::ErrorKind::ConnectionRefused.into()),
                Some(Defect::CallsResetUnavailable) => {
                    Ok(Response::builder().status(503).body(Body::default()).unwrap())
                }
                _ => Err(error),
            };
        }
        let response = async { response.await.map_err(|_| io::ErrorKind::ConnectionReset.into()) };
        or(response, async { Err(transmit(body, uploader).await) }).await
    }

    async fn connect(
        &self,
        sender: &Worker,
        address: &str,
    ) -> io::Result<UnboundedSender<Connection>> {
        let endpoint = self.lock().resolve(address);
        match endpoint {
            Endpoint::Worker(_, server) => return Ok(server),
            Endpoint::Staging => return Ok(self.lock().staging.listener()),
            Endpoint::Vanished => sender.time.sleep(CONNECT_TIMEOUT).await,
            Endpoint::Closed => {}
        }
        // Report a timeout as a refusal too. Only this kind of error tells the layer that a custom
        // client has sent nothing, so that a retry is safe.
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

impl Network {
    /// Returns what a new connection finds at an address.
    fn resolve(&mut self, address: &str) -> Endpoint {
        let mut ledger = self.ledger.lock();
        // The address may be unknown, because the saboteur's forged notes can name any.
        let Some(endpoint) = self.endpoints.get_mut(address) else { return Endpoint::Closed };
        if let Endpoint::Worker(id, server) = endpoint {
            let blocks = ledger.history.is_storming || self.defect == Some(Defect::StaysDown);
            if blocks && self.blocked.contains(id) {
                return Endpoint::Closed;
            }
            if server.is_closed() {
                let successors = [Endpoint::Staging, Endpoint::Closed, Endpoint::Vanished];
                *endpoint = successors[self.random.index(successors.len())].clone();
            }
        }
        ledger.count("requests to reused addresses", matches!(endpoint, Endpoint::Staging).into());
        endpoint.clone()
    }
}

/// Copies a body to the connection. Completes only if the body fails.
async fn transmit(mut body: Body, uploader: Uploader) -> io::Error {
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => uploader.send(frame.into_data().unwrap_or_default()),
            Err(error) => return io::Error::other(error),
        }
    }
    uploader.finish();
    pending().await
}
