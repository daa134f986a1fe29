//! The finding about a worker that renews, but that others cannot reach.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use n_and_i::partitions::Says;
use n_and_i::placement::Note;
use n_and_i::{Config, Handle, Owner};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::eventually;
use n_and_i_tokio::discover;
use rustix::process::Signal;
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};

use super::scripted::{Store, Worker};
use super::{has_problems, look, report};
use crate::child::Program;

const FINDING: &str = "is unreachable from forwarder:";

/// A worker that keeps connecting to the owners of the other partitions, until it is dropped.
struct Forwarder {
    handle: Handle,
    runtime: Runtime,
}

impl Forwarder {
    fn start(store: &Store) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let config = Config::new("x", Duration::from_secs(1)).unwrap().with_partitions(2).unwrap();
        let config = config.with_worker_name("forwarder").unwrap();
        let mut peers = runtime.block_on(async {
            if matches!(store, Store::Redis(_)) {
                let client = redis::Client::open(store.url()).unwrap();
                return discover(RedisRegistry::from_client(client), config).unwrap();
            }
            let pool = sqlx::PgPool::connect(&store.url()).await.unwrap();
            discover(PostgresRegistry::connect(&pool).await.unwrap(), config).unwrap()
        });
        let handle = peers.handle();
        runtime.spawn(async move { while peers.next().await.is_some() {} });
        runtime.spawn(forward(handle.clone()));
        Self { handle, runtime }
    }
}

async fn forward(handle: Handle) {
    for partition in [0, 1].into_iter().cycle() {
        tokio::time::sleep(Duration::from_millis(50)).await;
        let Ok(Owner::Remote(peer)) = handle.owner_of(&partition).await else { continue };
        let Some(address) = peer.address() else { continue };
        if TcpStream::connect(address).await.is_ok() {
            handle.record_reachable(&peer);
        } else {
            handle.record_unreachable(&peer);
        }
    }
}

/// Returns a socket that holds a port, which a second one can share.
fn bind(address: SocketAddr) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseport(true).unwrap();
    socket.bind(address).unwrap();
    socket
}

fn findings(store: &Store) -> String {
    report(&store.url(), &[])["findings"].to_string()
}

fn appears_and_clears_but_not_after_a_crash(store: &Store) {
    // The port is ours, and refuses connections while no second socket listens on it.
    let socket = bind((Ipv4Addr::LOCALHOST, 0).into());
    let address = socket.local_addr().unwrap();
    let option = if matches!(store, Store::Redis(_)) { "--redis" } else { "--postgres" };
    let options = format!(
        "exec --name x {option} {} --interval 1s --partitions 2 --address {address} -- sleep 600",
        store.url()
    );
    let owner = Program::start(&options.split_whitespace().collect::<Vec<_>>());
    let forwarder = Forwarder::start(store);
    let found = eventually("inspect finds the unreachable address", || {
        Some(findings(store)).filter(|findings| findings.contains(FINDING))
    });
    assert!(found.contains(&address.to_string()), "{found}");

    let listener = forwarder.runtime.block_on(async { bind(address).listen(1_024).unwrap() });
    let server = forwarder.runtime.spawn(async move { while listener.accept().await.is_ok() {} });
    eventually("the finding clears", || (!findings(store).contains(FINDING)).then_some(()));

    owner.signal(Signal::KILL);
    server.abort();
    forwarder.runtime.block_on(server).unwrap_err();
    eventually("the forwarder replaces the crashed owner", || {
        let findings = findings(store);
        assert!(!findings.contains(FINDING), "{findings}");
        (forwarder.handle.status().partitions.len() == 2).then_some(())
    });
}

#[test]
fn it_lasts_as_long_as_the_fault_and_a_crash_is_none() {
    let stores = Store::both();
    std::thread::scope(|scope| {
        for store in &stores {
            scope.spawn(|| appears_and_clears_but_not_after_a_crash(store));
        }
    });
}

#[test]
fn the_address_is_escaped_and_a_leaving_worker_is_no_finding() {
    for store in Store::both() {
        let [mut owner, forwarder] = ["owner", "forwarder"].map(|name| {
            let mut worker = Worker::new(&store, name, 4);
            worker.ask(Says::Stays, "");
            worker
        });
        owner.publish("web\u{202e}:80");
        let mut note = Note::default();
        note.unreachable = vec![owner.request.worker];
        forwarder.publish_note(&note);
        let expected = r#""web\u{202e}:80" of owner is unreachable from forwarder:"#;
        has_problems(&report(&store.url(), &[]), &[expected]);
        assert!(!look(&store.url(), &[]).1.contains('\u{202e}'));

        owner.ask(Says::Leaves, "");
        has_problems(&report(&store.url(), &[]), &[]);
    }
}

#[test]
fn the_advised_drain_ends_the_finding() {
    let store = Store::Redis(n_and_i_test_support::RedisServer::start());
    let socket = bind((Ipv4Addr::LOCALHOST, 0).into());
    let address = socket.local_addr().unwrap();
    let start = |command: String| Program::start(&command.split(' ').collect::<Vec<_>>());
    let group = format!("--name x --redis {}", store.url());
    let _owner = start(format!(
        "exec {group} --interval 1s --partitions 2 --address {address} -- sleep 600"
    ));
    let forwarder = Forwarder::start(&store);
    eventually("inspect finds the address", || findings(&store).contains(FINDING).then_some(()));

    assert_eq!(start(format!("drain {address} {group}")).end().code(), Some(0));
    eventually("the forwarder has all partitions, and the finding is gone", || {
        let has_all = forwarder.handle.status().partitions.len() == 2;
        (has_all && !findings(&store).contains(FINDING)).then_some(())
    });
}
