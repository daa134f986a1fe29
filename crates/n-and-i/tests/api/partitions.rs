//! The changes that a consumer receives while its worker gains and loses partitions.

use std::ops::DerefMut;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use n_and_i::{DrainWindow, Handle, Lease, Partitions};
use n_and_i_test_support::manual::{INTERVAL, Workers, change, partitioned, poll_change};

type Group = Workers<Partitions>;

/// Returns a group whose only worker owns all four partitions, and that worker's lease.
fn alone() -> (Group, Lease<Partitions>) {
    let mut group = Workers::new(partitioned().with_standby(Duration::ZERO));
    group.join();
    group.pass(4 * INTERVAL);
    let lease = change(&mut group.peers[0]).lease().unwrap();
    assert_eq!(lease.to_string(), "partitions 0-3");
    (group, lease)
}

/// Adds a worker, and returns as soon as that has ended the first worker's `lease`.
fn revoke(group: &mut Group, lease: &Lease<Partitions>) {
    group.join_without_jobs();
    pass_until_ended(group, lease);
}

/// Lets time pass until the lease has just ended.
fn pass_until_ended(group: &mut Group, lease: &Lease<Partitions>) {
    let has_ended = (0..300).any(|_| {
        group.pass(INTERVAL / 100);
        !lease.is_live()
    });
    assert!(has_ended, "the lease must end");
}

/// Adds workers, and waits until the group is stable again.
fn add_workers(group: &mut Group, count: usize) {
    (0..count).for_each(|_| group.join_without_jobs());
    group.pass(4 * INTERVAL);
}

/// Stops the worker that was added last, and waits until the group is stable again.
fn remove_worker(group: &mut Group) {
    group.loops.last().unwrap().handle.stop();
    group.pass(4 * INTERVAL);
    assert_eq!(group.loops.pop().unwrap().run.outcome(), Some(Ok(())));
}

/// Polls the future, and returns whether it has completed.
fn is_ready<F: Future>(future: &mut Pin<impl DerefMut<Target = F>>) -> bool {
    future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

#[test]
fn a_worker_keeps_its_lease_on_the_partitions_that_a_newcomer_does_not_take() {
    let (mut group, whole) = alone();
    revoke(&mut group, &whole);
    let change = change(&mut group.peers[0]);
    let lease = change.lease().unwrap();
    assert_eq!((change.to_string().as_str(), lease.partitions()), ("partitions 1,3", &[1, 3][..]));
    assert!(lease.is_live() && lease.owns_partition(1) && !lease.owns_partition(2));
    for key in ["a", "b", "c", "d", "e", "f"] {
        let partition = partitioned().partition_of(key);
        assert_eq!(lease.owns_key(key), partition % 2 == 1, "{key} is in {partition}");
    }

    // The revoked partitions drain for one interval, however often the new lease is renewed.
    let window = change.drain_window().unwrap();
    assert!(!whole.is_live() && whole.may_finish() && window.is_open());
    assert_eq!(whole.drain_window().deadline(), window.deadline());
    group.pass(INTERVAL * 98 / 100);
    assert!(whole.may_finish() && window.is_open());
    group.pass(INTERVAL * 2 / 100);
    assert!(!whole.may_finish() && !window.is_open());
    assert!(lease.is_live() && lease.may_finish());
}

#[test]
fn no_change_is_emitted_while_the_partitions_stay_the_same() {
    let (mut group, _) = alone();
    add_workers(&mut group, 3);
    let lease = change(&mut group.peers[0]).lease().unwrap();
    assert_eq!(lease.partitions().len(), 1);
    // A fifth worker gets no partition.
    add_workers(&mut group, 1);
    remove_worker(&mut group);
    assert!(poll_change(&mut group.peers[0]).is_pending() && lease.is_live());
}

#[test]
fn gaining_partitions_replaces_the_lease_without_a_drain() {
    let (mut group, _) = alone();
    add_workers(&mut group, 1);
    let half = change(&mut group.peers[0]).lease().unwrap();
    assert_eq!(half.partitions(), [1, 3]);
    group.loops[0].handle.stop();
    pass_until_ended(&mut group, &half);
    let grown = change(&mut group.peers[0]);
    assert!(grown.drain_window().is_none());
    let grown = grown.lease().unwrap();
    assert_eq!(grown.partitions(), [0, 1, 2, 3]);
    assert!(grown.token() > half.token());

    // No new job may start under the old lease, but its running jobs may finish.
    assert!(!half.is_live() && half.may_finish() && grown.is_live());

    // They may not outlast the drain of a later revocation.
    revoke(&mut group, &grown);
    assert!(half.drain_window().deadline() <= grown.drain_window().deadline());
    group.pass(INTERVAL);
    assert!(!half.may_finish() && !grown.may_finish());
}

#[test]
fn merged_changes_keep_the_first_drain_deadline() {
    for is_read in [true, false] {
        let mut group = Workers::new(partitioned().with_standby(Duration::ZERO));
        group.join();
        group.pass(4 * INTERVAL);
        let first = is_read.then(|| change(&mut group.peers[0]).lease().unwrap());
        // The worker loses two partitions, and then gets them back.
        add_workers(&mut group, 1);
        let drained = first.map(|lease| lease.drain_window().deadline());
        assert!(drained.is_none_or(|deadline| deadline < group.time.reading()));
        remove_worker(&mut group);
        let grown = change(&mut group.peers[0]);
        assert_eq!(grown.to_string(), "partitions 0-3");
        assert_eq!(grown.drain_window().map(DrainWindow::deadline), drained);
    }
}

#[test]
fn lease_waiters_finish_on_a_rebalance_an_expiry_or_a_drop_but_not_on_a_renewal() {
    type Begin = fn(&mut Group);
    let cases: [(&str, Begin); 3] = [
        ("rebalancing", |group| group.join_without_jobs()),
        ("expired", |group| group.registry.cut()),
        ("renewed", |_| {}),
    ];
    for (name, begin) in cases {
        let (mut group, lease) = alone();
        let mut waits = [Box::pin(lease.ended()), Box::pin(lease.ended())];
        let mut pause = Box::pin(lease.pause(10 * INTERVAL));
        assert_eq!(waits.each_mut().map(is_ready), [false; 2], "{name}");
        assert!(!is_ready(&mut pause), "{name}");
        begin(&mut group);
        group.pass(2 * INTERVAL);
        assert_eq!(waits.each_mut().map(is_ready), [name != "renewed"; 2], "{name}");
        assert_eq!(is_ready(&mut pause), name != "renewed", "{name}");
        group.peers.clear();
        assert!(is_ready(&mut Box::pin(lease.ended())), "{name}: the stream was dropped");
    }
}

#[test]
fn a_pause_lasts_its_full_duration_while_the_lease_is_live() {
    let (mut group, lease) = alone();
    let mut pause = pin!(lease.pause(2 * INTERVAL));
    assert!(!is_ready(&mut pause));
    group.pass(INTERVAL * 199 / 100);
    assert!(!is_ready(&mut pause));
    group.pass(INTERVAL / 100);
    assert!(is_ready(&mut pause) && lease.is_live());
}

#[test]
fn waiting_for_a_drain_window_to_close_counts_suspended_time() {
    let (mut group, whole) = alone();
    revoke(&mut group, &whole);
    let change = change(&mut group.peers[0]);
    let window = change.drain_window().unwrap();
    let mut closed = pin!(window.closed());
    assert!(!is_ready(&mut closed));
    // No driver runs from here on.
    group.time.pass(INTERVAL / 4, || assert!(!is_ready(&mut closed)));
    // The timers do not count this.
    group.time.suspend(INTERVAL);
    assert!(!window.is_open() && !is_ready(&mut closed));
    group.time.pass(INTERVAL * 3 / 4, || {});
    assert!(is_ready(&mut closed));
}

#[test]
fn dropping_the_stream_wakes_nobody_under_a_lock() {
    struct Stops(Handle);
    impl Wake for Stops {
        fn wake(self: Arc<Self>) {
            self.0.stop();
        }
    }
    let (mut group, lease) = alone();
    let peers = group.peers.remove(0);
    let waker = Waker::from(Arc::new(Stops(peers.handle())));
    let mut ended = Box::pin(lease.ended());
    assert!(ended.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    let (dropped, is_dropped) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        drop(peers);
        dropped.send(()).unwrap();
    });
    is_dropped.recv_timeout(Duration::from_secs(60)).expect("it hangs");
    assert!(is_ready(&mut ended));
}
