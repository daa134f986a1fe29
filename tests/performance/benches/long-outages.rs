//! The work that a group loses in an outage that outlasts its leases, in virtual time.
//!
//! `cargo bench -p n-and-i-performance --bench long-outages` takes under a minute. Five workers run
//! the real driver on an in-memory store, at an interval of 5 s. Requests in the outage are never
//! answered, and all others take no time.
//!
//! A cell is the mean loss of several groups, in seconds of the whole group's work. The benchmark
//! fails if a task has two owners, or if a group does not recover. `SEED` sets the workers' ids.
//!
//! The figures depend on neither the machine nor the build. Requests in the outage time out after
//! 2.5 s, and reconnecting takes no time. A client with a shorter timeout retries at other moments,
//! which shifts a cell by up to 1.5 s either way.

use std::convert::Infallible;

use n_and_i_test_support::paused::{join, pairs, partitions, pass};
use n_and_i_test_support::{Ledger, Link, Server};
use n_and_i_tokio::{Lease, Partition};

const WORKERS: usize = 5;
const TASKS: i32 = 20;
const OUTAGE_SECONDS: [u32; 7] = [7, 8, 9, 10, 20, 30, 60];
/// The time that a group gets to settle, after its start and after the outage.
const SETTLING_SECONDS: u32 = 30;
/// The time between the starts of a group's workers. Together they span the renewal period of a
/// quarter interval.
const STAGGER_SECONDS: f64 = 0.25;
const GROUPS_PER_CELL: u32 = 23;
/// How much later the outage begins in each further group. Together the groups span an interval.
const PHASE_STEP_SECONDS: f64 = 5.0 / GROUPS_PER_CELL as f64;
const SAMPLES_PER_SECOND: u32 = 20;

#[derive(Clone, Copy)]
enum Sharing {
    Partitions,
    Pairs,
}

/// The state of the store's data after the outage.
#[derive(Clone, Copy, PartialEq)]
enum Data {
    Intact,
    Lost,
}

const ROWS: [(&str, Sharing, Data); 4] = [
    ("partitions, the same server", Sharing::Partitions, Data::Intact),
    ("partitions, an empty server", Sharing::Partitions, Data::Lost),
    ("pairs, the same server", Sharing::Pairs, Data::Intact),
    ("pairs, an empty server", Sharing::Pairs, Data::Lost),
];

fn main() {
    // Measure before printing, because the first worker prints the seed.
    let rows = ROWS.map(|(title, sharing, data)| {
        (title, OUTAGE_SECONDS.map(|seconds| format!("{:.1}", mean_loss(sharing, data, seconds))))
    });
    let lengths = OUTAGE_SECONDS.map(|seconds| format!("{seconds} s"));
    println!("| seconds of work lost in | {} |", lengths.join(" | "));
    println!("|---|{}", "---|".repeat(lengths.len()));
    for (title, cells) in rows {
        println!("| {title} | {} |", cells.join(" | "));
    }
}

fn mean_loss(sharing: Sharing, data: Data, seconds: u32) -> f64 {
    let phases = (0..GROUPS_PER_CELL).map(|group| f64::from(group) * PHASE_STEP_SECONDS);
    let total: f64 = phases.map(|phase| measure(sharing, data, seconds, phase)).sum();
    total / f64::from(GROUPS_PER_CELL)
}

/// Returns the loss of one group, whose outage is postponed by `phase` seconds. The group has its
/// own runtime, so that its workers end with this call.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn measure(sharing: Sharing, data: Data, seconds: u32, phase: f64) -> f64 {
    let server = Server::new();
    let link = server.link();
    let ledger = Ledger::default();
    for worker in 0..WORKERS {
        start_worker(worker, sharing, link.clone(), ledger.clone());
        pass(STAGGER_SECONDS).await;
    }
    pass(f64::from(SETTLING_SECONDS) + phase).await;
    assert_eq!(unserved_tasks(&ledger), 0, "the group has settled");

    tokio::spawn(async move {
        link.silence_for(f64::from(seconds)).await;
        if data == Data::Lost {
            server.restart();
        }
    });
    let period = 1.0 / f64::from(SAMPLES_PER_SECOND);
    let mut loss = 0.0;
    for _ in 0..(seconds + SETTLING_SECONDS) * SAMPLES_PER_SECOND {
        pass(period).await;
        loss += period * f64::from(unserved_tasks(&ledger)) / f64::from(TASKS);
    }
    assert_eq!(unserved_tasks(&ledger), 0, "the group has recovered");
    loss
}

/// Starts a worker that works on its tasks for as long as it owns them.
fn start_worker(worker: usize, sharing: Sharing, link: Link, ledger: Ledger) {
    match sharing {
        Sharing::Partitions => {
            let peers = join(link, partitions(TASKS));
            tokio::spawn(peers.run_each(async move |partition: Partition| {
                let _job = ledger.begin(worker, partition.number(), partition.token());
                partition.ended().await;
                Ok::<_, Infallible>(())
            }));
        }
        Sharing::Pairs => {
            let peers = join(link, pairs("feeds"));
            tokio::spawn(peers.run(async move |lease: Lease| {
                let begin = |task| ledger.begin(worker, task, lease.token());
                let _jobs: Vec<_> =
                    (0..TASKS).filter(|&task| lease.owns(task)).map(begin).collect();
                lease.ended().await;
                Ok::<_, Infallible>(())
            }));
        }
    }
}

/// Returns on how many tasks nobody works. Panics if a task has had two owners.
fn unserved_tasks(ledger: &Ledger) -> i32 {
    TASKS - i32::try_from(ledger.running().len()).expect("a small number")
}
