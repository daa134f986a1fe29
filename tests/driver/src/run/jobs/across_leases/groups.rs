//! Groups in which one key has slow jobs, through joins, stops and an outage.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use n_and_i::JobOptions;
use n_and_i_test_support::paused::{join, partitions, pass};
use n_and_i_test_support::{Ledger, Log, Server};
use tokio::time::Instant;

use super::{DONE, PARTITIONS, SECOND, one_key_each};

#[derive(Clone, Copy)]
enum Method {
    OfPeers,
    OfLease,
}

struct Group {
    methods: [Method; 3],
    /// The seconds that a job of key 0 takes. The other keys have quick jobs.
    slow_job: f64,
    /// For how many seconds the first worker is cut off, while it owns all keys.
    outage: f64,
}

const HEALTHY: Group = Group { methods: [Method::OfPeers; 3], slow_job: 19.5, outage: 0.0 };

#[derive(Debug)]
struct Outcome {
    cancelled: usize,
    /// The longest time between two starts of a quick job.
    longest_wait: Duration,
}

/// Runs the group, and fails if jobs overlap, a token falls or a worker gets no job.
async fn run(group: Group) -> Outcome {
    let server = Server::new();
    let options = JobOptions::new(8, 100 * SECOND).unwrap();
    let ledger = Ledger::default();
    let unfinished = Cell::new(0);
    let last_starts = RefCell::new(BTreeMap::new());
    let longest_wait = Cell::new(Duration::ZERO);
    let job = async |worker, key, token| {
        let _job = ledger.begin(worker, key, token);
        let last_start = last_starts.borrow_mut().insert(key, Instant::now());
        if key > 0
            && let Some(last_start) = last_start
        {
            longest_wait.update(|longest| longest.max(last_start.elapsed()));
        }
        unfinished.update(|count| count + 1);
        pass(if key == 0 { group.slow_job } else { 0.1 }).await;
        unfinished.update(|count| count - 1);
        DONE
    };
    let lives = [(0.0, 92.0), (43.0, 137.0), (61.0, 220.0)];
    let links = lives.map(|_| server.link());
    let workers = lives.into_iter().enumerate().map(async |(worker, (start, stop))| {
        pass(start).await;
        let peers = join(links[worker].clone(), partitions(PARTITIONS));
        let peers = peers.with_graceful_shutdown(pass(stop - start));
        match group.methods[worker] {
            Method::OfPeers => {
                peers
                    .run_jobs(&options, one_key_each, |key, (), permit| {
                        job(worker, key, permit.token())
                    })
                    .await;
            }
            Method::OfLease => {
                let work = peers.run(async |lease| {
                    let load = |skipped| one_key_each(lease.partitions().to_vec(), skipped);
                    lease.run_jobs(&options, load, |key, ()| job(worker, key, lease.token())).await;
                    DONE
                });
                work.await.unwrap();
            }
        }
    });
    let fault = async {
        pass(32.0).await;
        links[0].cut_for(group.outage).await;
    };
    tokio::join!(join_all(workers), fault);
    assert_eq!(ledger.take_served(), (7, vec![0, 1, 2]));
    Outcome { cancelled: unfinished.get(), longest_wait: longest_wait.get() }
}

#[tokio::test(start_paused = true)]
async fn a_slow_job_survives_changes_and_delays_no_other_partition() {
    let outcome = run(Group { outage: 6.0, ..HEALTHY }).await;
    assert_eq!(outcome.cancelled, 0);
    assert!(outcome.longest_wait < 6 * SECOND, "{outcome:?}");

    let control = run(Group { methods: [Method::OfLease; 3], ..HEALTHY }).await;
    assert!(control.longest_wait > 12 * SECOND, "{control:?}");
}

#[tokio::test(start_paused = true)]
async fn the_drain_timeout_or_a_long_outage_cancels_a_job_before_the_next_owner_starts() {
    for group in [Group { slow_job: 90.0, ..HEALTHY }, Group { outage: 30.0, ..HEALTHY }] {
        let log = Log::default();
        let _logging = tracing::subscriber::set_default(log.clone());
        let outcome = run(group).await;
        assert!(outcome.cancelled > 0);
        assert_eq!(log.count("work dropped"), outcome.cancelled);
    }
}

#[tokio::test(start_paused = true)]
async fn both_methods_share_a_group_without_cancelling_a_job() {
    use Method::{OfLease, OfPeers};
    for methods in [[OfLease, OfPeers, OfLease], [OfPeers, OfLease, OfPeers]] {
        assert_eq!(run(Group { methods, ..HEALTHY }).await.cancelled, 0);
    }
}
