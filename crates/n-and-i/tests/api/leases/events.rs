//! What a worker logs about its lease on partitions.

use n_and_i::RegistrationError;
use n_and_i_test_support::manual::{INTERVAL, Workers, change, poll_change};
use n_and_i_test_support::{Fault, Log};
use tracing::subscriber::set_default;

use super::{Size, partitioned, settled};

/// Removes the events so far, and returns those that contain one of the messages.
fn take(log: &Log, messages: &[&str]) -> Vec<String> {
    let mut lines = log.take_lines();
    lines.retain(|line| messages.iter().any(|message| line.contains(message)));
    lines
}

#[test]
fn renewals_an_expiry_and_data_loss_are_logged() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let (mut group, _) = settled(Size { workers: 2, partitions: 4 });
    let notable = ["lease expired", "registry has lost data", "waits for tasks"];
    assert_eq!(take(&log, &notable[..2]), [""; 0]);
    group.pass(INTERVAL / 4);
    let renewed = "TRACE registration completed group=virtual replicas=2";
    assert_eq!(take(&log, &["registration completed"]), [renewed; 2]);

    group.registry.cut();
    group.pass(3 * INTERVAL);
    assert_eq!(take(&log, &notable), ["WARN lease expired after=17.5s group=virtual"; 2]);

    group.registry.server().restart();
    group.registry.restore();
    group.pass(5 * INTERVAL);
    let mut messages: Vec<_> = take(&log, &notable);
    messages.sort_unstable();
    assert_eq!(messages[..2], ["INFO registry has lost data group=virtual"; 2]);
    assert_eq!(messages.len(), 4, "each worker must say once why it waits: {messages:?}");
}

#[test]
fn both_workers_log_their_parts_in_a_hand_off() {
    let (mut group, _) = settled(Size { workers: 1, partitions: 4 });
    let log = Log::default();
    let _logging = set_default(log.clone());
    group.join();
    group.pass(INTERVAL / 2);
    group.peers[0].stop();
    group.pass(INTERVAL / 100);
    change(&mut group.peers[0]);
    group.peers[0].finished();
    assert!(poll_change(&mut group.peers[0]).is_pending());
    assert!(group.drivers.remove(0).poll());
    group.pass(INTERVAL / 2);
    let expected = ["standing-by", "handed-over", "took-over"]
        .map(|part| format!("INFO hand-off group=virtual part={part}"));
    assert_eq!(take(&log, &["hand-off", "waits for tasks"]), expected);
}

#[test]
fn a_silent_registry_is_logged_with_the_interval_and_the_timeout() {
    let log = Log::default();
    let _logging = set_default(log.clone());
    let mut group = Workers::new(partitioned(4));
    group.registry.plan((0..20).map(|_| Fault::Hang));
    group.join();
    group.pass(6 * INTERVAL);
    let expected =
        "WARN interval is too short, or the registry is down group=virtual interval=10s timeout=5s";
    assert_eq!(take(&log, &["interval is too short"]), [expected]);
    let error = group.peers[0].handle().last_error().unwrap();
    assert!(matches!(*error, RegistrationError::NoAnswer), "{error}");
}

/// The first answer only names the registry's era, which is no failure.
#[test]
fn a_timeout_is_not_blamed_on_an_earlier_answer() {
    let mut group = Workers::new(partitioned(4));
    group.registry.plan([Fault::Delay(INTERVAL / 100), Fault::Hang, Fault::Hang]);
    group.join();
    group.pass(INTERVAL * 3 / 4);
    let error = group.peers[0].handle().last_error().unwrap();
    assert!(matches!(*error, RegistrationError::NoAnswer), "{error}");
}
