//! Replicas with tonic's server, in a group with one partition.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use n_and_i_test_support::{Port, eventually_async};
use n_and_i_tokio::state::Shards;
use n_and_i_tokio::{Config, Handle, TestRegistry};
use n_and_i_tower::ForwardLayer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic_web::GrpcWebLayer;

use crate::service::Rooms;

/// Where a server has tonic-web, as seen from the forwarding layer.
#[derive(Clone, Copy)]
pub(crate) enum TonicWeb {
    Absent,
    Outside,
    Inside,
}

pub(crate) struct Replica {
    /// The address for clients. Other replicas connect through the `link`.
    pub(crate) address: String,
    pub(crate) worker: Handle,
    pub(crate) link: Link,
    /// While this is `false`, a partition that the replica gets stays in the state of loading.
    pub(crate) may_serve: watch::Sender<bool>,
    rooms: Rooms,
}

impl Replica {
    async fn start(
        registry: &TestRegistry,
        web: TonicWeb,
        configure: fn(ForwardLayer) -> ForwardLayer,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::to(address.clone()).await;
        let config = Config::new("rooms", Duration::from_secs(1)).unwrap();
        let config = config.with_partitions(1).unwrap().with_address(&link.address).unwrap();
        let peers = registry.discover(config).unwrap();
        let worker = peers.handle();
        let shards = Shards::<()>::new(worker.clone());
        let layer = configure(ForwardLayer::new(shards.clone(), |_| Some(0_u64)));
        let (may_serve, mut gate) = watch::channel(true);
        tokio::spawn(peers.run_each(async move |partition| {
            gate.wait_for(|is_open| *is_open).await.ok();
            shards.serve(&partition, (), async |_| Ok::<_, tower::BoxError>(())).await
        }));
        let rooms = Rooms::default();
        let server = Server::builder().accept_http1(true);
        let incoming = TcpIncoming::from(listener);
        match web {
            TonicWeb::Absent => {
                let mut server = server.accept_http1(false).layer(layer);
                tokio::spawn(server.add_service(rooms.clone()).serve_with_incoming(incoming));
            }
            TonicWeb::Outside => {
                let mut server = server.layer(GrpcWebLayer::new()).layer(layer);
                tokio::spawn(server.add_service(rooms.clone()).serve_with_incoming(incoming));
            }
            TonicWeb::Inside => {
                let mut server = server.layer(layer).layer(GrpcWebLayer::new());
                tokio::spawn(server.add_service(rooms.clone()).serve_with_incoming(incoming));
            }
        }
        Self { address, worker, link, may_serve, rooms }
    }

    /// Returns the owner, and a drained replica that forwards to it.
    pub(crate) async fn pair(configure: fn(ForwardLayer) -> ForwardLayer) -> (Self, Self) {
        Self::pair_with(TonicWeb::Absent, configure).await
    }

    pub(crate) async fn pair_with(
        web: TonicWeb,
        configure: fn(ForwardLayer) -> ForwardLayer,
    ) -> (Self, Self) {
        let registry = TestRegistry::new();
        let owner = Self::start(&registry, web, configure).await;
        owner.until_owner().await;
        let front = Self::start(&registry, web, configure).await;
        front.worker.force_drain().unwrap();
        (owner, front)
    }

    pub(crate) async fn until_owner(&self) {
        let owns = || self.worker.status().partitions.contains(&0).then_some(());
        eventually_async("it owns the partition", owns).await;
    }

    pub(crate) async fn until_called(&self) {
        eventually_async("a call runs", || (self.runs() > 0).then_some(())).await;
    }

    pub(crate) fn runs(&self) -> usize {
        self.rooms.runs()
    }
}

/// A TCP proxy in front of a server, which makes that server look frozen or dead.
pub(crate) struct Link {
    pub(crate) address: String,
    /// How many more bytes the server may send.
    allowance: Arc<AtomicUsize>,
    task: JoinHandle<()>,
    /// Keeps other tests' servers off the address after a cut.
    _port: Port,
}

impl Link {
    async fn to(server: String) -> Self {
        let port = Port::claim();
        let listener = TcpListener::bind(("127.0.0.1", port.number())).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let allowance = Arc::new(AtomicUsize::new(usize::MAX));
        let shared = Arc::clone(&allowance);
        let task = tokio::spawn(async move {
            let mut copies = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                let (from_client, to_client) = client.into_split();
                let (from_server, to_server) =
                    TcpStream::connect(&server).await.unwrap().into_split();
                copies.spawn(copy(from_client, to_server, Arc::new(usize::MAX.into())));
                copies.spawn(copy(from_server, to_client, Arc::clone(&shared)));
            }
        });
        Self { address, allowance, task, _port: port }
    }

    /// Lets the server send `bytes` more, and then nothing. Connections are still accepted.
    pub(crate) async fn freeze_after(&self, bytes: usize, meanwhile: impl FnOnce()) {
        self.allowance.store(bytes, Ordering::SeqCst);
        meanwhile();
        let is_frozen = || (self.allowance.load(Ordering::SeqCst) == 0).then_some(());
        eventually_async("the bytes are sent", is_frozen).await;
    }

    /// Closes the port and all connections.
    pub(crate) async fn cut(&mut self) {
        self.task.abort();
        (&mut self.task).await.unwrap_err();
    }
}

async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, allowance: Arc<AtomicUsize>) {
    let mut buffer = vec![0; 4096];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        let allowed = length.min(allowance.load(Ordering::SeqCst));
        allowance.fetch_sub(allowed, Ordering::SeqCst);
        if to.write_all(&buffer[..allowed]).await.is_err() {
            return;
        }
    }
}
