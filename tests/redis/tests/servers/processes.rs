//! Tests worker processes that are suspended, or that receive a termination signal.

use std::collections::BTreeSet;
use std::process::Command;
use std::thread;
use std::time::Duration;

use n_and_i::boot_time;
use n_and_i_test_support::{Process, RedisServer, eventually};
use rustix::process::Signal;

/// The interval of `lease-witness`. `LONGEST_LEASE` adds the gap to it.
const INTERVAL: Duration = Duration::from_millis(400);
const LONGEST_LEASE: Duration = Duration::from_millis(460);

/// Starts `lease-witness`, and waits until it has a live lease.
fn witness(arguments: &[&str]) -> Process {
    let witness = Process::start(Command::new(env!("CARGO_BIN_EXE_lease-witness")).args(arguments));
    eventually("it owns", || witness.says(" live").then_some(()));
    witness
}

#[test]
fn a_process_that_is_asked_to_end_leaves_in_order() {
    let server = RedisServer::start();
    for signal in [Signal::TERM, Signal::INT] {
        let mut witness = witness(&[&server.url(), "witness"]);
        witness.signal(signal);
        // Send the signal twice in quick succession, as GNU `timeout` does.
        witness.signal(signal);
        // The process exits normally, instead of being killed by the signal.
        assert!(witness.end().success());
    }
}

#[test]
fn a_second_signal_ends_a_process_that_does_not_come_to_its_end() {
    let server = RedisServer::start();
    let mut witness = witness(&[&server.url(), "stubborn", "stubborn"]);
    witness.signal(Signal::TERM);
    eventually("it drains", || witness.says("draining").then_some(()));
    // Without this pause, the second signal would count as a duplicate of the first.
    thread::sleep(Duration::from_millis(100));
    witness.signal(Signal::TERM);
    assert_eq!(witness.end().code(), Some(130));
}

/// A process that wakes up after its lease has expired must never see that lease as live.
#[test]
fn after_a_suspend_the_lease_is_dead_from_the_first_moment_on() {
    let server = RedisServer::start();
    let witness = witness(&[&server.url(), "witness"]);
    witness.signal(Signal::STOP);
    let over = boot_time().saturating_add(LONGEST_LEASE).as_nanos();
    thread::sleep(3 * INTERVAL);
    let before = witness.lines().len();
    witness.signal(Signal::CONT);

    let lines = eventually("it owns again", || {
        let lines = witness.lines().split_off(before);
        let mut later = lines.iter().skip_while(|line| !line.starts_with("owned"));
        later.any(|line| line.ends_with(" live")).then_some(lines)
    });
    // A new lease takes several registrations. Until it came, every check after the old lease's end
    // must have said `dead`.
    let before_that = lines.iter().take_while(|line| !line.starts_with("owned"));
    let said: BTreeSet<&str> = before_that
        .map(|line| line.split_once(' ').unwrap())
        .filter(|(at, _)| at.parse::<u64>().unwrap() >= over)
        .map(|(_, said)| said)
        .collect();
    assert_eq!(said, BTreeSet::from(["dead"]));
}
