//! The work that ten workers lose in a move, by the kind of rollout.

use n_and_i::Registry;
use n_and_i_test_support::paused::{join, pairs, partitions, pass};
use n_and_i_test_support::{Ledger, Link, Server, Sharing};
use n_and_i_tokio::Config;

use super::work;
use crate::fixtures::sweep::sample;

const WORKERS: usize = 10;
/// As many as `work` serves.
const TASKS: u32 = 12;

/// A rolling update that stops no old worker before its replacement is ready.
#[derive(Clone, Copy)]
struct Rollout {
    max_surge: usize,
    min_ready_seconds: f64,
}

/// The strategy of the manual's manifest for pairs.
const GRADUAL: Rollout = Rollout { max_surge: 1, min_ready_seconds: 3.0 };
const AT_ONCE: Rollout = Rollout { max_surge: WORKERS, ..GRADUAL };

#[tokio::test(start_paused = true)]
async fn with_pairs_a_move_loses_less_if_all_workers_are_replaced_at_once() {
    let config = pairs("feeds");
    for phase in phases() {
        let gradual = lost_seconds(&config, GRADUAL, phase).await;
        let at_once = lost_seconds(&config, AT_ONCE, phase).await;
        assert!(at_once < gradual.min(50.0), "{at_once} s and {gradual} s at phase {phase}");
    }
}

/// A new group gets no partition in its first two intervals, because its empty store may have lost
/// leases.
#[tokio::test(start_paused = true)]
async fn with_partitions_a_move_at_once_is_quick_only_if_the_old_workers_stay_for_two_intervals() {
    for config in [partitions(12), partitions(12).with_announced_stop(true)] {
        for (min_ready_seconds, seconds) in [(3.0, 5.0..=7.5), (10.0, 0.0..=1.5), (40.0, 0.0..=1.5)]
        {
            let rollout = Rollout { min_ready_seconds, ..AT_ONCE };
            for phase in phases() {
                let lost = lost_seconds(&config, rollout, phase).await;
                assert!(seconds.contains(&lost), "{lost} s, not {seconds:?}, at phase {phase}");
            }
        }
    }
}

/// Returns the seconds of an interval at which a rollout begins.
fn phases() -> impl Iterator<Item = f64> {
    sample([0.1, 1.1, 2.1, 3.1, 4.1], 3)
}

/// Moves a group to another server. Returns for how long the average task was not served.
async fn lost_seconds<S: Sharing>(config: &Config<S>, rollout: Rollout, phase: f64) -> f64 {
    let (old, new, ledger) = (Server::new(), Server::new(), Ledger::default());
    let start_old = |worker| work(join(S::registry(link(&old)), config.clone()), worker, &ledger);
    let start_new = |worker| {
        work(join(S::registry(link(&new)).moved_from(link(&old)), config.clone()), worker, &ledger)
    };
    let old_workers: Vec<_> = (0..WORKERS).map(start_old).collect();
    pass(40.0 + phase).await;

    let mut new_workers = Vec::new();
    let replace = async {
        for batch in old_workers.chunks(rollout.max_surge) {
            for _ in batch {
                new_workers.push(start_new(WORKERS + new_workers.len()));
            }
            while !new_workers.iter().all(|worker| worker.status().is_ready) {
                pass(0.1).await;
            }
            pass(rollout.min_ready_seconds).await;
            for worker in batch {
                worker.shutdown();
            }
        }
    };
    let ((), lost) = tokio::join!(replace, unserved_seconds(&ledger));
    assert_eq!(ledger.served_within(1.0).await, (12, (WORKERS..2 * WORKERS).collect()));
    for worker in new_workers {
        worker.stop();
    }
    lost
}

/// Returns for how many of the next 100 seconds the average task has no job.
async fn unserved_seconds(ledger: &Ledger) -> f64 {
    const STEP: f64 = 0.25;
    let mut unserved = 0;
    for _ in 0..400 {
        pass(STEP).await;
        unserved += TASKS - u32::try_from(ledger.running().len()).unwrap();
    }
    STEP * f64::from(unserved) / f64::from(TASKS)
}

fn link(server: &Server) -> Link {
    let link = server.link();
    link.enable_hand_offs();
    link
}
