//! Tests that users of `bba21d40` wrote still learn of the panics that a worker catches.

use std::io;
use std::time::Duration;

use n_and_i::{Config, Partitions, Peers};
use n_and_i_sim::{Faults, Scenario, Violation};
use n_and_i_tokio::TestRegistry;

fn config() -> Config<Partitions> {
    Config::partitioned("frozen", 1).unwrap()
}

async fn broken_worker(peers: Peers<Partitions>) {
    let run = peers.run_each(async |_| -> io::Result<()> { panic!("a bug in the work") });
    run.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_handle_describes_a_caught_panic() {
    let peers = TestRegistry::new().discover(config()).unwrap();
    let handle = peers.handle();
    assert_eq!(handle.caught_panic(), None);

    tokio::spawn(broken_worker(peers));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(handle.caught_panic().unwrap().contains("a bug in the work"));
}

#[test]
fn a_caught_panic_fails_a_rehearsal_unless_it_is_allowed() {
    let scenario = Scenario::new(1, Faults::none()).with_intervals(35);
    let strict = scenario.rehearse(&config(), 1, |member| broken_worker(member.peers));
    assert!(matches!(strict.violation, Some(Violation::CaughtPanic { .. })), "{}", strict.trace);

    let scenario = scenario.allow_caught_panics();
    let lenient = scenario.rehearse(&config(), 1, |member| broken_worker(member.peers));
    assert_eq!(lenient.violation, None);
}
