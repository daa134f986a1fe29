//! `Peers::run_jobs` loads its lists while a partition keeps leaving and coming back.

use std::cell::Cell;
use std::convert::Infallible;

use n_and_i::partitions::{Answer, Granted, Request, Says, ViewReply, ViewRequest};
use n_and_i::{Group, JobOptions, LeaseStore, MemoryRegistry, RegistrationError, discover};
use shuttle::future::spawn_local as spawn;

use crate::clock::{Clock, TICK, now, ticks};
use crate::group::{partitions, server_time};
use crate::search::{expect, search};

/// A quarter of the interval. Loads last a multiple of this, so that they end just as the driver
/// replaces the lease.
const RENEWAL_TICKS: u32 = 5;
/// The partition that comes and goes. The worker always has partition 0.
const MOVING: u16 = 1;

thread_local! {
    /// Identifies the moving partition's latest arrival.
    static ARRIVAL: Cell<u32> = const { Cell::new(0) };
}

/// A registry that assigns the moving partition in every second renewal.
struct Flapping(MemoryRegistry);

impl LeaseStore for Flapping {
    const KIND: &'static str = "flapping";

    async fn execute(&self, group: &Group, request: Request) -> Result<Answer, RegistrationError> {
        let stays = request.says == Says::Stays;
        let mut answer = self.0.execute(group, request).await?;
        if stays && let Answer::Renewed(renewed) = &mut answer {
            let mut assigned = vec![0];
            let renewal = now() / RENEWAL_TICKS;
            if renewal.is_multiple_of(2) {
                assigned.push(MOVING);
                ARRIVAL.set(renewal);
            }
            renewed.has = Some(Granted { partitions: assigned.into_iter().collect(), token: 1 });
            // The table has another assignment, and must not ask for changes to it.
            renewed.give = 0;
            renewed.more = false;
        }
        Ok(answer)
    }

    async fn execute_view(
        &self,
        _: &Group,
        _: ViewRequest,
    ) -> Result<ViewReply, RegistrationError> {
        Err(RegistrationError::NoView { registry: Self::KIND })
    }
}

#[test]
fn no_job_starts_from_a_list_whose_partition_has_been_away() {
    search(100, jobs);
}

async fn jobs() {
    let registry = Flapping(MemoryRegistry::with_clock(server_time));
    let (peers, driver) = discover(registry, Clock, partitions());
    spawn(driver);
    let load = async |owned: Vec<i32>, _| {
        let arrival = ARRIVAL.get();
        ticks(RENEWAL_TICKS * fastrand::u32(..=2)).await;
        Ok::<_, Infallible>(owned.into_iter().map(|key| (key, arrival)).collect())
    };
    let job = async |key, arrival, _| {
        let is_fresh = key != i32::from(MOVING) || arrival == ARRIVAL.get();
        expect(is_fresh, "no other worker can have done the task since its load");
        Ok::<_, Infallible>(())
    };
    let options = JobOptions::new(2, TICK).unwrap().with_period(TICK * RENEWAL_TICKS).unwrap();
    peers.with_graceful_shutdown(ticks(2_000)).run_jobs(&options, load, job).await;
    ticks(100).await;
}
