//! The outbox's customers share one rate limit, and most of them have a backlog.

use std::cell::Cell;
use std::time::{Duration, Instant};

use n_and_i::{BoxError, JobOptions, Lease};
use tokio::time::{sleep, timeout};

use super::{CUSTOMERS, Outbox, RECIPE, execute, run_two_workers};

const ADVICE: &str = "let `publish` retry a refused row once a second, until its timeout";
const SECOND: Duration = Duration::from_secs(1);
const ROWS_PER_SECOND: usize = 20;

/// Accepts a fixed number of rows in each second.
struct Receiver {
    started_at: Instant,
    /// The latest second, and its number of requests.
    window: Cell<(u64, usize)>,
}

impl Receiver {
    async fn accepts(&self) -> bool {
        sleep(Duration::from_millis(10)).await;
        let second = self.started_at.elapsed().as_secs();
        let (latest, requests) = self.window.get();
        let requests = if second == latest { requests + 1 } else { 1 };
        self.window.set((second, requests));
        requests <= ROWS_PER_SECOND
    }

    /// Follows the [`ADVICE`].
    async fn publish(&self) -> Result<(), BoxError> {
        let retries = async {
            while !self.accepts().await {
                sleep(SECOND).await;
            }
        };
        Ok(timeout(5 * SECOND, retries).await?)
    }
}

#[tokio::test]
#[ignore = "long run in real time"]
async fn with_the_advised_retry_quiet_customers_do_not_wait_for_the_backlogs_of_others() {
    assert!(RECIPE.contains(ADVICE), "the recipe's advice has changed");
    // Eight customers keep only their last row, so they come last in each list.
    let outbox = Outbox::with_rows_per_customer(500).await;
    let shorten = format!("DELETE FROM outbox WHERE customer >= 12 AND id < 499 * {CUSTOMERS}");
    execute(&outbox.db, &shorten).await;

    let receiver = Receiver { started_at: Instant::now(), window: Cell::default() };
    let deliver = async |_| receiver.publish().await;
    // With the default period of a second, and a timeout that exceeds that of `publish`.
    let options = JobOptions::new(4, 7 * SECOND).unwrap();
    let work = async |lease: &Lease, _: &JobOptions| {
        outbox.run_jobs(lease, &options, &deliver).await;
    };
    let are_all_served = || outbox.customers_served().into_iter().eq(0..CUSTOMERS);
    // Count the wait in rows, because a stall of the machine adds none.
    let is_overdue = || outbox.distinct_rows() >= 30 * ROWS_PER_SECOND;
    run_two_workers(work, || are_all_served() || is_overdue()).await;
    assert!(are_all_served(), "only {:?} got a row", outbox.customers_served());
    outbox.assert_in_order();
}
