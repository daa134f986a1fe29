//! The loop keeps running while its driver is stalled on another thread.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use n_and_i::discover;
use n_and_i_test_support::manual::{Driver, Loop, on_stall, partitioned, start_with};
use n_and_i_test_support::{Fault, Log};

use super::{DONE, SECOND, one_key_each, options};

/// The core has revoked two partitions, but the driver has not yet replaced the lease. So their keys
/// are in each list, and their jobs cannot start.
#[test]
fn jobs_that_cannot_start_cause_no_early_load() {
    let (time, link, driver, peers) = start_with(partitioned());
    let (loads, jobs) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
    let mut worker = Loop::new(driver, peers.handle(), {
        let (loads, jobs) = (Rc::clone(&loads), Rc::clone(&jobs));
        async move {
            let load = |owned, skipped| {
                loads.update(|count| count + 1);
                one_key_each(owned, skipped)
            };
            let job = async |_, (), _| DONE.map(|()| jobs.update(|count| count + 1));
            peers.run_jobs(&options(8, SECOND / 4), load, job).await;
            Ok(())
        }
    });
    time.pass(60 * SECOND, || worker.poll());

    let in_stall = Rc::new(Cell::new(None));
    on_stall({
        let (time, run, in_stall) = (time.clone(), worker.run.clone(), Rc::clone(&in_stall));
        move || {
            run.poll();
            let (loads_before, jobs_before) = (loads.get(), jobs.get());
            time.pass(SECOND, || run.poll());
            in_stall.set(Some((loads.get() - loads_before, jobs.get() - jobs_before)));
        }
    });
    let _logging = tracing::subscriber::set_default(Log::stalling_at("tasks changed"));
    let (_neighbour, driver) = discover(link, time.clone(), partitioned());
    let mut neighbour = Driver::of(&time, driver);
    time.pass(60 * SECOND, || {
        worker.poll();
        neighbour.poll();
    });
    assert_eq!(in_stall.get(), Some((4, 4 * 2)), "loads and jobs");
}

/// A renewal arrives in time, but the driver applies it only after the job has been cancelled. The
/// worker has lost nothing, so its pass goes on under a new lease.
#[test]
fn a_cancelled_job_starts_again_in_the_same_pass() {
    let (time, link, driver, peers) = start_with(partitioned());
    let started = Rc::new(RefCell::new(Vec::new()));
    let mut worker = Loop::new(driver, peers.handle(), {
        let (time, started) = (time.clone(), Rc::clone(&started));
        async move {
            let job = async |key, (), _| {
                started.borrow_mut().push(key);
                time.sleep_for(if key == 2 { 600 * SECOND } else { SECOND }).await;
                DONE
            };
            peers.run_jobs(&options(1, 3_600 * SECOND), one_key_each, job).await;
            Ok(())
        }
    });
    time.pass(60 * SECOND, || worker.poll());
    assert_eq!(started.take(), [0, 1, 2]);

    link.cut();
    time.pass(10 * SECOND, || worker.poll());
    link.restore();
    link.plan([Fault::Stall]);
    on_stall({
        let (time, run) = (time.clone(), worker.run.clone());
        move || time.pass(11 * SECOND, || run.poll())
    });
    time.pass(60 * SECOND, || worker.poll());
    assert_eq!(started.take(), [2]);
}
