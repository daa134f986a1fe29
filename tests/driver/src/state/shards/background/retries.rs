//! The retries of partitions whose saves keep failing slowly do not delay those of healthy ones.

use n_and_i_test_support::Server;
use n_and_i_test_support::paused::{join, partitions, pass};
use tokio::time::Instant;

use super::{BusyReplica, SlowStorage, increment};

/// The partitions below this number are the ones whose saves keep failing.
const BAD: i32 = 20;
const HEALTHY: i32 = BAD;
/// A save that takes this many seconds times out, after ten.
const HANG: f64 = 1e6;

async fn start() -> BusyReplica {
    let peers = join(Server::new().link(), partitions(HEALTHY + 1));
    BusyReplica::serve(peers, SlowStorage::default(), |shards| shards).await
}

impl BusyReplica {
    /// Writes to a partition, and lets its saves fail after `seconds` from now on.
    async fn break_saves(&self, partition: i32, seconds: f64) {
        self.storage.0.lock().unwrap().failures.insert(partition, seconds);
        increment(&self.shards.local(&partition).await.unwrap()).unwrap();
    }

    /// Breaks the saves of the bad partitions, and waits until each has been retried a few times.
    async fn break_bad_partitions(&self, seconds: f64) {
        for partition in 0..BAD {
            self.break_saves(partition, seconds).await;
        }
        pass(600.0).await;
    }

    /// Lets the saves of `HEALTHY` succeed again, and returns once one has.
    async fn repair(&self) {
        let saves = || self.storage.0.lock().unwrap().saves.get(&HEALTHY).map_or(0, Vec::len);
        let (before, began) = (saves(), Instant::now());
        self.storage.0.lock().unwrap().failures.remove(&HEALTHY);
        while saves() == before {
            assert!(began.elapsed().as_secs() < 1_000, "the partition must be saved");
            pass(0.1).await;
        }
    }

    /// Lets one save of `HEALTHY` fail after `seconds`. Returns how many whole seconds its write
    /// stays unsaved.
    async fn fail_once(&self, seconds: f64) -> u64 {
        let began = Instant::now();
        self.break_saves(HEALTHY, seconds).await;
        pass(1.5).await;
        self.repair().await;
        began.elapsed().as_secs()
    }
}

#[tokio::test(start_paused = true)]
async fn a_healthy_retry_does_not_wait_for_saves_that_keep_hanging_or_failing_slowly() {
    for seconds in [HANG, 2.0] {
        let replica = start().await;
        replica.break_bad_partitions(seconds).await;
        // The first attempt starts after a second, and the retry an interval later.
        assert_eq!(replica.fail_once(0.0).await, 6, "beside failures after {seconds} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_first_attempt_that_times_out_does_not_make_its_retry_wait_for_the_bad_partitions() {
    let replica = start().await;
    replica.break_bad_partitions(HANG).await;
    assert_eq!(replica.fail_once(HANG).await, 16);
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_has_failed_for_an_hour_is_saved_within_one_round_and_starts_afresh() {
    let replica = start().await;
    replica.break_saves(HEALTHY, HANG).await;
    pass(3_600.0).await;
    replica.break_bad_partitions(HANG).await;
    let repaired_at = Instant::now();
    replica.repair().await;
    // Each other partition holds the turn for ten seconds, and so may the running attempt.
    assert!(repaired_at.elapsed().as_secs() <= 210, "{:?}", repaired_at.elapsed());

    pass(1.0).await;
    assert_eq!(replica.fail_once(0.0).await, 6);
}

#[tokio::test(start_paused = true)]
async fn the_storage_gets_at_most_one_first_attempt_and_two_retries_at_once() {
    let replica = start().await;
    replica.break_bad_partitions(HANG).await;
    assert_eq!(replica.storage.0.lock().unwrap().most_failing_at_once, 3);
}
