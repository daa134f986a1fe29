//! More devices than the pool has connections, or than the process may open files.

use n_and_i_test_support::Process;

use super::{Site, failures, read};

#[test]
#[ignore = "long run in real time"]
fn all_devices_connect_through_a_small_pool_even_if_their_claims_together_outlast_the_timeout() {
    const DEVICES: usize = 60;
    let site = Site::with_devices(DEVICES);
    // On two connections, the claims take 15 seconds.
    site.sql("ALTER TABLE claims ADD CHECK (pg_sleep(0.5)::text = '')");
    let worker = site.start_worker();
    let _connections = [b"OK\n"; DEVICES].map(|answer| site.accept(answer));
    assert_eq!(failures(&worker), [""; 0]);

    // The manifest has three replicas, and a rollout adds up to two.
    let sessions = site.sessions("true");
    assert!(5 * sessions <= 20, "five pools of {sessions} must fit into 20 connections");
}

/// A device that gives up waiting needs another claim, so the queue would never get shorter.
#[test]
fn neither_a_reading_nor_a_shutdown_waits_for_the_claims_of_all_other_devices() {
    const DEVICES: usize = 200;
    let site = Site::with_devices(DEVICES);
    // On two connections, the claims take 50 seconds.
    site.sql("ALTER TABLE claims ADD CHECK (pg_sleep(0.5)::text = '')");
    let mut worker = site.start_worker();
    let mut device = site.accept(b"OK\n1 1 5\n");
    assert_eq!(read(&mut device), "ACK 1\n");
    let claims: usize = site.sql("SELECT count(*) FROM claims").parse().unwrap();
    assert!(claims < DEVICES, "the reading must not wait for all claims");

    assert!(worker.terminate().success());
    assert!(!worker.says("dropped"), "a task that waits for its claim must end at once");
}

#[test]
#[ignore = "long run in real time"]
fn more_devices_connect_than_the_soft_limit_of_open_files_allows() {
    const DEVICES: usize = 40;
    let site = Site::with_devices(DEVICES);
    let worker = Process::start(&mut site.command(&format!("ulimit -S -n {DEVICES}")));
    let _connections = [b"OK\n"; DEVICES].map(|answer| site.accept(answer));
    assert_eq!(failures(&worker), [""; 0]);
    assert_eq!(site.probe("/live"), 200);
}
