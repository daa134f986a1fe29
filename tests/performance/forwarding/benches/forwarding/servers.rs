//! Starts the servers on free loopback ports: the replicas as threads, and nginx as a process.

use std::convert::Infallible;
use std::fs;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use axum::http::{Response, StatusCode};
use axum::routing::get;
use axum::serve::ListenerExt;
use axum::{BoxError, Router, extract};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use n_and_i_tokio::state::Shards;
use n_and_i_tokio::{Config, MemoryRegistry, discover};
use n_and_i_tower::{Body, ForwardLayer, key_after};
use tempfile::TempDir;
use tokio::runtime::Builder;
use tower::Layer;

use crate::{Result, find_program};

const START_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Server {
    pub(crate) name: &'static str,
    pub(crate) address: SocketAddr,
    /// The directory of its thread in `/proc`.
    thread: PathBuf,
}

impl Server {
    pub(crate) fn cpu_time(&self) -> Result<Duration> {
        let statistics = fs::read_to_string(self.thread.join("schedstat"))?;
        let nanoseconds = statistics.split(' ').next().unwrap_or_default();
        Ok(Duration::from_nanos(nanoseconds.parse()?))
    }

    /// Runs `serve` on a thread of its own, until the process exits.
    fn start<F: Future<Output = ()>>(
        name: &'static str,
        listener: TcpListener,
        serve: impl FnOnce(tokio::net::TcpListener) -> F + Send + 'static,
    ) -> Result<Self> {
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (report, reported) = mpsc::channel();
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            report.send(fs::canonicalize("/proc/thread-self")).ok();
            runtime.block_on(async {
                serve(tokio::net::TcpListener::from_std(listener).expect("it is nonblocking"))
                    .await;
            });
        })?;
        let thread = reported.recv()?.map_err(|_| "this benchmark needs Linux, for its /proc")?;
        Ok(Self { name, address, thread })
    }
}

pub(crate) struct Replicas {
    pub(crate) without_layer: Server,
    /// Owns every key.
    pub(crate) owner: Server,
    pub(crate) axum_front: Server,
    pub(crate) hyper_front: Server,
}

impl Replicas {
    pub(crate) fn start() -> Result<Self> {
        // The workers renew their leases on a thread that serves no requests.
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let workers = runtime.handle().clone();
        thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
        let _context = workers.enter();
        let registry = MemoryRegistry::new();
        let listener = listen()?;
        let owner = join(&registry, listener.local_addr()?)?;
        wait_until("the owner has its partition", || {
            !owner.handle().status().partitions.is_empty()
        })?;
        let front_listener = listen()?;
        let front = join(&registry, front_listener.local_addr()?)?;
        front.handle().force_drain()?;

        let with_axum = |name, listener, router| {
            Server::start(name, listener, move |listener| serve_with_axum(listener, router))
        };
        Ok(Self {
            without_layer: with_axum("axum", listen()?, router())?,
            owner: with_axum("axum with the layer", listener, router().layer(layer(&owner)))?,
            axum_front: with_axum(
                "the layer in axum",
                front_listener,
                router().layer(layer(&front)),
            )?,
            hyper_front: Server::start("the layer in hyper", listen()?, move |listener| {
                forward_with_hyper(listener, layer(&front))
            })?,
        })
    }
}

/// Joins a group with one partition, which stays with its first owner.
fn join(registry: &MemoryRegistry, address: SocketAddr) -> Result<Shards<()>> {
    let config = Config::new("scores", Duration::from_secs(5))?.with_partitions(1)?;
    let peers = discover(registry.clone(), config.with_address(address.to_string())?)?;
    let shards = Shards::new(peers.handle());
    let served = shards.clone();
    tokio::spawn(peers.run_each(async move |partition| {
        served.serve(&partition, (), async |_| Ok::<_, BoxError>(())).await
    }));
    Ok(shards)
}

fn layer(shards: &Shards<()>) -> ForwardLayer {
    ForwardLayer::new(shards.clone(), key_after::<u64>("/scores/"))
}

fn router() -> Router {
    let score = async |extract::Path(id): extract::Path<u64>| id.to_string();
    Router::new().route("/scores/{id}", get(score))
}

async fn serve_with_axum(listener: tokio::net::TcpListener, router: Router) {
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    axum::serve(listener, router).await.expect("axum never returns");
}

async fn forward_with_hyper(listener: tokio::net::TcpListener, layer: ForwardLayer) {
    // A local request would be a fault of the benchmark, which this status reveals.
    let service = layer.layer(tower::service_fn(async |_| {
        let mut response = Response::new(Body::default());
        *response.status_mut() = StatusCode::NOT_FOUND;
        Ok::<_, Infallible>(response)
    }));
    while let Ok((stream, _)) = listener.accept().await {
        stream.set_nodelay(true).ok();
        let service = TowerToHyperService::new(service.clone());
        tokio::spawn(async move {
            let builder = auto::Builder::new(TokioExecutor::new());
            builder.serve_connection(TokioIo::new(stream), service).await.ok();
        });
    }
}

/// One nginx process, which is killed when this is dropped.
pub(crate) struct Nginx {
    pub(crate) http1: Server,
    pub(crate) http2: Server,
    process: Child,
    _directory: TempDir,
}

impl Nginx {
    pub(crate) fn start(upstream: &Server) -> Result<Self> {
        let program = find_program("nginx", "nginx-light")?;
        let directory = TempDir::new()?;
        let listeners = [listen()?, listen()?];
        let http1 = listeners[0].local_addr()?;
        let http2 = listeners[1].local_addr()?;
        drop(listeners);
        let config = directory.path().join("nginx.conf");
        fs::write(&config, nginx_config(http1, http2, upstream.address))?;

        let mut command = Command::new(program);
        command.args(["-e", "stderr", "-p"]).arg(directory.path()).arg("-c").arg(config);
        let process = command.spawn()?;
        let thread = Path::new("/proc").join(process.id().to_string());
        let server = |address| Server { name: "nginx", address, thread: thread.clone() };
        let nginx =
            Self { http1: server(http1), http2: server(http2), process, _directory: directory };
        wait_until("nginx listens", || TcpStream::connect(http2).is_ok())?;
        Ok(nginx)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

/// Returns the settings of a plain reverse proxy that logs nothing and keeps all its connections.
fn nginx_config(http1: SocketAddr, http2: SocketAddr, upstream: SocketAddr) -> String {
    format!(
        r#"
        daemon off;
        master_process off;
        pid nginx.pid;
        events {{ worker_connections 1024; }}
        http {{
            access_log off;
            client_body_temp_path body;
            proxy_temp_path proxy;
            fastcgi_temp_path fastcgi;
            uwsgi_temp_path uwsgi;
            scgi_temp_path scgi;
            keepalive_requests 1000000000;
            upstream owner {{
                server {upstream};
                keepalive 128;
                keepalive_requests 1000000000;
            }}
            server {{
                listen {http1};
                listen {http2} http2;
                location / {{
                    proxy_pass http://owner;
                    proxy_http_version 1.1;
                    proxy_set_header Connection "";
                }}
            }}
        }}
        "#
    )
}

fn listen() -> Result<TcpListener> {
    Ok(TcpListener::bind("127.0.0.1:0")?)
}

fn wait_until(what: &str, is_done: impl Fn() -> bool) -> Result<()> {
    let start = Instant::now();
    while !is_done() {
        if start.elapsed() > START_TIMEOUT {
            return Err(format!("waited {START_TIMEOUT:?} in vain until {what}").into());
        }
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
