//! A demo of load balancing. One worker's partitions become hot, and the group spreads them across
//! its workers.

use std::convert::Infallible;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use n_and_i::{Config, LeaseStore, Partition, Partitions};
use n_and_i_tokio::Tokio;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::output::ignore_closed_pipe;
use crate::signals::Signals;

/// The group's interval. It is short, because the group makes a new plan only once every twelve
/// intervals.
const INTERVAL: Duration = Duration::from_millis(250);
const WORKERS: [char; 3] = ['A', 'B', 'C'];
const PARTITIONS: u8 = 36;
/// The simulated requests per second for a partition that is not hot.
const USUAL: u32 = 10;
const HOT: u32 = 40;
/// The requests per second for each character of a bar.
const BAR_UNIT: u32 = 30;
/// The load counts as evenly spread if the busiest worker has at most this multiple of the mean
/// load.
const EVEN: f64 = 1.2;
const LIMIT: Duration = Duration::from_mins(2);

/// The requests for each partition, and who serves them.
struct Traffic {
    shards: Vec<Shard>,
    moves: u32,
    overlaps: u32,
}

struct Shard {
    rate: u32,
    /// The latest owner and its lease.
    owner: Option<(char, Partition)>,
}

/// Runs the demo. Exits with 1 if a partition had two owners.
pub(super) async fn play<R: LeaseStore>(
    name: &str,
    connect: impl Fn() -> R,
) -> io::Result<ExitCode> {
    let config =
        Config::new(name, INTERVAL).and_then(|config| config.with_partitions(PARTITIONS.into()));
    let config = config.map_err(io::Error::other)?.with_load_balancing();
    let shards = (0..PARTITIONS).map(|_| Shard { rate: USUAL, owner: None }).collect();
    let traffic = Arc::new(Mutex::new(Traffic { shards, moves: 0, overlaps: 0 }));
    let mut signals = Signals::listen()?;
    let mut workers = JoinSet::new();
    for worker in WORKERS {
        workers.spawn(serve(worker, connect(), config.clone(), Arc::clone(&traffic)));
    }
    tokio::select! {
        () = signals.wait() => {}
        outcome = timeout(LIMIT, run_script(&traffic)) => {
            outcome.map_err(|_| io::Error::other(format!("the load is not even after {LIMIT:?}")))??;
        }
    }
    let Traffic { moves, overlaps, .. } = *lock(&traffic);
    let summary = format!("{moves} partitions moved, and {overlaps} had two owners.");
    ignore_closed_pipe(writeln!(io::stdout(), "\n{summary}"))?;
    Ok(if overlaps > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

async fn run_script(traffic: &Mutex<Traffic>) -> io::Result<()> {
    let start = Instant::now();
    writeln!(
        io::stdout(),
        "A, B and C share {PARTITIONS} partitions by load. Each line shows their requests per\n\
         second, and the busiest worker's load over the mean.\n"
    )?;
    show_until_even(traffic, start).await?;
    lock(traffic).heat(WORKERS[0]);
    writeln!(
        io::stdout(),
        "\nA's partitions become hot. If that lasts, the group spreads them.\n"
    )?;
    show_until_even(traffic, start).await
}

/// Prints the workers' loads once a second, until the load has been even for three lines in a row.
async fn show_until_even(traffic: &Mutex<Traffic>, start: Instant) -> io::Result<()> {
    let mut even_lines = 0;
    while even_lines < 3 {
        sleep(Duration::from_secs(1)).await;
        let (loads, total) = lock(traffic).loads();
        let bar = |(worker, load): (&char, u32)| {
            format!("{worker} {load:3} {:16}", "#".repeat((load / BAR_UNIT) as usize))
        };
        let bars: Vec<String> = WORKERS.iter().zip(loads).map(bar).collect();
        let [a, b, c] = loads;
        let ratio = f64::from(3 * a.max(b).max(c)) / f64::from(total);
        writeln!(io::stdout(), "{:3} s {} {ratio:.2}", start.elapsed().as_secs(), bars.join(" "))?;
        even_lines = if a + b + c == total && ratio <= EVEN { even_lines + 1 } else { 0 };
    }
    Ok(())
}

/// Runs one worker, which reports the requests that it serves.
async fn serve(
    worker: char,
    registry: impl LeaseStore,
    config: Config<Partitions>,
    traffic: Arc<Mutex<Traffic>>,
) {
    let (peers, driver) = n_and_i::discover(registry, Tokio::new(), config);
    let working = peers.run_each(async move |partition| {
        let index = partition.number().unsigned_abs() as usize;
        lock(&traffic).take_over(index, worker, &partition);
        while partition.is_live() {
            let start = Instant::now();
            partition.pause(INTERVAL / 5).await;
            let rate = lock(&traffic).shards[index].rate;
            partition.record_load(f64::from(rate) * start.elapsed().as_secs_f64());
        }
        Ok::<(), Infallible>(())
    });
    let _ = tokio::join!(driver, working);
}

fn lock(traffic: &Mutex<Traffic>) -> MutexGuard<'_, Traffic> {
    traffic.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Traffic {
    fn take_over(&mut self, index: usize, worker: char, partition: &Partition) {
        let previous = self.shards[index].owner.replace((worker, partition.clone()));
        if let Some((_, lease)) = previous.filter(|(owner, _)| *owner != worker) {
            self.moves += 1;
            self.overlaps += u32::from(lease.is_live() && partition.is_live());
        }
    }

    /// Makes a worker's partitions hot, and starts counting moves.
    fn heat(&mut self, worker: char) {
        self.moves = 0;
        for shard in self.shards.iter_mut().filter(|shard| shard.is_served_by(worker)) {
            shard.rate = HOT;
        }
    }

    /// Returns the requests per second that each worker serves, and the total that arrive per
    /// second.
    fn loads(&self) -> ([u32; 3], u32) {
        let load = |worker| {
            self.shards
                .iter()
                .filter(|shard| shard.is_served_by(worker))
                .map(|shard| shard.rate)
                .sum()
        };
        (WORKERS.map(load), self.shards.iter().map(|shard| shard.rate).sum())
    }
}

impl Shard {
    fn is_served_by(&self, worker: char) -> bool {
        self.owner.as_ref().is_some_and(|(owner, lease)| *owner == worker && lease.is_live())
    }
}
