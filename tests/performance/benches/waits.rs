//! How long a request waits in a planned change, on real processes and a real store.
//!
//! `cargo bench -p n-and-i-performance --bench waits` takes about 80 seconds. With `-- redis` or
//! `-- postgres` it measures only that store. `WORKERS=20` sets the size of the groups.
//!
//! Each store has a group by count and one by load, with an interval of 5 seconds. A worker that
//! loses a partition at once sends a request for it, to each process of its group in turn. That one
//! routes the request as `n_and_i_tokio::routing` shows: it forwards it to the owner over TCP, and
//! refreshes its owners after a miss. The wait lasts from the revocation until an owner has served.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{env, fs, io, thread};

use n_and_i::{Config, Handle, LeaseStore, Owner, boot_time};
use n_and_i_postgres::PostgresRegistry;
use n_and_i_redis::RedisRegistry;
use n_and_i_test_support::{PostgresServer, Process, RedisServer};
use n_and_i_tokio::{discover, shutdown_signal};
use rustix::process::Signal;
use sqlx::PgPool;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const INTERVAL: Duration = Duration::from_secs(5);
const PARTITIONS: i32 = 61;

/// The first byte of a request. The second is its key.
const FROM_CLIENT: u8 = 0;
const FORWARDED: u8 = 1;
const DRAIN: u8 = 2;

/// A name, what happens, and how many seconds it takes.
type Change = (&'static str, fn(&mut Group), u64);

const CHANGES: [Change; 4] = [
    ("added", Group::add, 10),
    ("replaced", Group::replace, 3),
    ("stopped", Group::stop_oldest, 4),
    ("drained", Group::drain_oldest, 4),
];

fn main() {
    let arguments: Vec<_> = env::args().skip(1).filter(|word| !word.starts_with("--")).collect();
    if let [url, sharing, directory] = &arguments[..] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        return runtime.expect("a runtime").block_on(connect(url, sharing, Path::new(directory)));
    }
    let is_chosen = |store: &str| arguments.first().is_none_or(|chosen| chosen == store);
    let workers =
        env::var("WORKERS").map_or(5, |count| count.parse().expect("WORKERS is a number"));
    println!(
        "| store | {workers} workers by | one is | requests | shortest | median | longest wait |"
    );
    println!("|---|---|---|---|---|---|---|");
    if is_chosen("redis") {
        let server = RedisServer::start();
        measure("Redis", &server.url(), workers);
    }
    if is_chosen("postgres") {
        let server = PostgresServer::start_with(&["max_connections=200"]);
        measure("PostgreSQL", &server.url("postgres"), workers);
    }
}

/// Runs the two groups side by side. Their changes are out of step, so that they seldom compete for
/// a core.
fn measure(store: &str, url: &str, workers: usize) {
    thread::scope(|scope| {
        for sharing in ["count", "load"] {
            scope.spawn(move || {
                let mut group = Group::new(url, sharing);
                (0..workers).for_each(|_| group.add());
                // A new group waits for two intervals.
                thread::sleep(3 * INTERVAL);
                for (name, change, seconds) in CHANGES {
                    let began = boot_time().as_nanos();
                    change(&mut group);
                    thread::sleep(Duration::from_secs(seconds));
                    let waits = group.waits_since(began);
                    let longest = waits.last().expect("a partition has moved");
                    let count = waits.len();
let shortest = waits[0];
let median = waits[count / 2];
                    println!(
                        "| {store} | {sharing} | {name} | {count} | {shortest:.0?} | {median:.0?} | {longest:.0?} |"
                    );
                }
            });
            thread::sleep(Duration::from_millis(1_700));
        }
    });
}

struct Group {
    url: String,
    sharing: &'static str,
    /// Holds one file for each process that takes requests. The file's name is the process's
    /// address.
    directory: TempDir,
    /// The running workers, oldest first.
    present: VecDeque<Process>,
    gone: Vec<Process>,
}

impl Group {
    fn new(url: &str, sharing: &'static str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        Self { url: url.to_owned(), sharing, directory, present: VecDeque::new(), gone: Vec::new() }
    }

    fn add(&mut self) {
        let mut program = Command::new(env::current_exe().expect("the path of this program"));
        program.args([&self.url, self.sharing]).arg(self.directory.path());
        self.present.push_back(Process::start(&mut program));
    }

    fn replace(&mut self) {
        self.add();
        thread::sleep(Duration::from_secs(2));
        self.stop_oldest();
    }

    fn stop_oldest(&mut self) {
        let worker = self.present.pop_front().expect("there are workers");
        worker.signal(Signal::TERM);
        self.gone.push(worker);
    }

    fn drain_oldest(&mut self) {
        let address = &self.present[0].lines()[0];
        let mut stream = std::net::TcpStream::connect(address).expect("the worker listens");
        io::Write::write_all(&mut stream, &[DRAIN, 0]).expect("the worker reads");
    }

    /// Returns the sorted waits of the requests since then. Panics unless all were served.
    fn waits_since(&self, began: u64) -> Vec<Duration> {
        let mut sent = 0;
        let mut waits = Vec::new();
        let parse = |nanos: &str| nanos.parse::<u64>().expect("a time");
        for line in self.gone.iter().chain(&self.present).flat_map(Process::lines) {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["sent", at] if parse(at) >= began => sent += 1,
                ["served", at, until] if parse(at) >= began => {
                    waits.push(Duration::from_nanos(parse(until) - parse(at)));
                }
                _ => {}
            }
        }
        assert_eq!(waits.len(), sent, "some requests were not served");
        waits.sort_unstable();
        waits
    }
}

// ---- a worker's process ----

static NEXT_RECEIVER: AtomicUsize = AtomicUsize::new(0);

async fn connect(url: &str, sharing: &str, directory: &Path) {
    if url.starts_with("postgres") {
        let pool = PgPool::connect_lazy(url).expect("a well-formed address");
        let registry = PostgresRegistry::connect(&pool).await.expect("the server is there");
        work(registry, sharing, directory).await;
    } else {
        let client = redis::Client::open(url).expect("a well-formed address");
        work(RedisRegistry::from_client(client), sharing, directory).await;
    }
}

/// Prints the worker's address, and then two lines for each request that it sends.
async fn work(registry: impl LeaseStore, sharing: &str, directory: &Path) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    println!("{address}");
    let config = Config::new(sharing, INTERVAL).expect("a good name");
    let config = config.with_partitions(PARTITIONS).expect("not too many");
    let config = config.with_address(&address).expect("a valid address");
    let config = if sharing == "load" { config.with_load_balancing() } else { config };
    let peers = discover(registry, config).expect("a runtime");
    let peers = peers.with_graceful_shutdown(shutdown_signal());

    let handle = peers.handle();
    tokio::spawn(async move {
        // Fill the cache, as a service's first request would.
        handle.refresh_owners().await.ok();
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, handle.clone()));
        }
    });
    let entry = directory.join(&address);
    fs::write(&entry, "").expect("the directory is writable");
    let directory = directory.to_owned();
    let Ok(()) = peers
        .run_each(async move |partition| {
            partition.ended().await;
            let key = partition.number().try_into().expect("there are few partitions");
            tokio::spawn(send_request(directory.clone(), key, boot_time().as_nanos()));
            Ok::<_, Infallible>(())
        })
        .await;
    // Keep forwarding for a while, as the deployment guide advises.
    tokio::time::sleep(Duration::from_secs(1)).await;
    fs::remove_file(entry).expect("the file was written");
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// Sends one request. A burst to all processes would measure how quickly they accept connections.
async fn send_request(directory: PathBuf, key: u8, revoked_at: u64) {
    let entries: Vec<_> = fs::read_dir(directory).expect("a directory").flatten().collect();
    let turn = NEXT_RECEIVER.fetch_add(1, Ordering::Relaxed);
    let address = entries[turn % entries.len()].file_name().into_string().expect("an address");
    println!("sent {revoked_at}");
    if call(&address, FROM_CLIENT, key).await.is_ok_and(|is_served| is_served) {
        println!("served {revoked_at} {}", boot_time().as_nanos());
    }
}

/// Returns whether the request was served.
async fn call(address: &str, kind: u8, key: u8) -> io::Result<bool> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(&[kind, key]).await?;
    Ok(stream.read_u8().await? == 1)
}

async fn serve(mut stream: TcpStream, handle: Handle) -> io::Result<()> {
    let kind = stream.read_u8().await?;
    let key = stream.read_u8().await?;
    if kind == DRAIN {
        return handle.drain().map_err(io::Error::other);
    }
    loop {
        let is_served = match handle.owner_of(&i32::from(key)).await {
            Ok(Owner::Local(_permit)) => true,
            Ok(Owner::Remote(peer)) if kind == FROM_CLIENT => match peer.address() {
                Some(address) => call(address, FORWARDED, key).await.unwrap_or(false),
                None => false,
            },
            _ => false,
        };
        if is_served || kind == FORWARDED {
            return stream.write_u8(is_served.into()).await;
        }
        handle.refresh_owners().await.ok();
    }
}
