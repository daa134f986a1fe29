//! The manual advises a standby period of 30 seconds. Tasks without an owner must not wait for it.

use std::time::Duration;

use n_and_i::Handle;
use n_and_i_test_support::paused::pass;

use super::Service;

const DEFAULT_PERIOD: Duration = Duration::from_millis(7_500);
const LONG_PERIOD: Duration = Duration::from_secs(30);

/// Times are in seconds.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// All workers start on an empty Redis.
    ColdStart,
    /// This many workers crash, and return after the downtime.
    Crash { workers: u32, downtime: f64 },
    /// All workers get SIGTERM, and new ones start after the downtime.
    Restart { downtime: f64 },
    /// Redis loses its data while a standby waits, and that standby's predecessor crashes.
    DataLoss,
}

impl Event {
    async fn apply(self, service: &mut Service) {
        match self {
            Self::ColdStart => {
                crash(service, service.size);
                service.server.restart();
                start(service, service.size).await;
            }
            Self::Crash { workers, downtime } => {
                crash(service, workers);
                pass(downtime).await;
                start(service, workers).await;
            }
            Self::Restart { downtime } => {
                service.workers.iter().for_each(Handle::shutdown);
                pass(downtime).await;
                start(service, service.size).await;
            }
            Self::DataLoss => {
                start(service, 1).await;
                service.server.restart();
                crash(service, 1);
            }
        }
    }
}

fn crash(service: &Service, workers: u32) {
    (0..workers as usize).for_each(|worker| service.crash(worker));
}

async fn start(service: &mut Service, workers: u32) {
    for _ in 0..workers {
        service.start_worker();
        pass(0.13).await;
    }
}

/// Returns for how many seconds the average task has no job in the minute after the event, which
/// begins `phase` seconds into an interval.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn idle_time(size: u32, event: Event, phase: f64, standby: Duration) -> f64 {
    let mut service = Service::settled(size, 1.0, 0.002).await;
    service.config = service.config.with_standby(standby);
    pass(phase).await;
    event.apply(&mut service).await;

    let mut idle_time = 0.0;
    for _ in 0..60 {
        pass(1.0).await;
        let running = u32::try_from(service.ledger.running().len()).unwrap();
        idle_time += f64::from(size - running) / f64::from(size);
    }
    assert_eq!(service.ledger.running().len(), size as usize, "no recovery from {event:?}");
    idle_time
}

/// Asserts that the long period idles the tasks for at most a second more than the default.
fn assert_no_delay(size: u32, event: Event) {
    for phase in [0.3, 2.6, 4.6] {
        let default = idle_time(size, event, phase, DEFAULT_PERIOD);
        let long = idle_time(size, event, phase, LONG_PERIOD);
        let case = format!("{event:?} in a group of {size}, at {phase} s");
        assert!(long <= default + 1.0, "{case}: {long} s instead of {default} s");
    }
}

#[test]
fn a_cold_start_does_not_wait_for_the_standby_period() {
    assert_no_delay(3, Event::ColdStart);
}

#[test]
fn a_worker_that_crashes_and_returns_leaves_no_task_waiting_for_the_standby_period() {
    for size in [1, 3] {
        for downtime in [1.0, 10.0] {
            assert_no_delay(size, Event::Crash { workers: 1, downtime });
        }
    }
}

#[test]
fn a_restart_of_all_workers_does_not_wait_for_the_standby_period() {
    for downtime in [1.0, 6.0] {
        assert_no_delay(3, Event::Crash { workers: 3, downtime });
        assert_no_delay(3, Event::Restart { downtime });
    }
}

#[test]
fn a_standby_stops_waiting_when_redis_comes_back_empty() {
    for size in [1, 3] {
        assert_no_delay(size, Event::DataLoss);
    }
}
