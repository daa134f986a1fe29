//! How long a hand-off takes in the cases that the manual warns of, in virtual time. Times are in
//! seconds, and the interval is 5 seconds.

use std::assert_matches;
use std::convert::Infallible;
use std::pin::pin;
use std::task::{Context, Waker};

use futures_util::future::join;
use n_and_i::{
    Group, HandOff, HandOffReply, Handle, Left, PairStore, Registered, RegistrationError, Request,
    WorkerId,
};
use n_and_i_test_support::paused::{discover, pairs, pass};
use n_and_i_test_support::{Link, Server};
use tokio::sync::watch;
use tokio::time::Instant;

/// A link whose replies take a millisecond, so that the worker needs another poll to read them.
struct Network(Link);

async fn delayed<T>(request: impl Future<Output = T>) -> T {
    let reply = request.await;
    pass(0.001).await;
    reply
}

impl PairStore for Network {
    const KIND: &'static str = "network";

    async fn register(&self, request: Request<'_>) -> Result<Registered, RegistrationError> {
        delayed(self.0.register(request)).await
    }

    async fn hand_off(
        &self,
        group: &Group,
        worker: WorkerId,
        message: HandOff,
    ) -> Result<HandOffReply, RegistrationError> {
        delayed(self.0.hand_off(group, worker, message)).await
    }

    async fn release(&self, group: &Group, worker: WorkerId, left: Left) {
        delayed(self.0.release(group, worker, left)).await;
    }

    fn recognizes_repeats(&self) -> bool {
        self.0.recognizes_repeats()
    }
}

/// When a worker's event loop polls it.
#[derive(Clone, Copy)]
enum Polling {
    OnWakeUp,
    Every(f64),
}

impl Polling {
    async fn run(self, worker: impl Future) {
        let Self::Every(period) = self else { return drop(worker.await) };
        let mut worker = pin!(worker);
        loop {
            // An executor runs the driver and the work in turn, until neither can go on.
            for _ in 0..4 {
                if worker.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
                    return;
                }
            }
            pass(period).await;
        }
    }
}

struct Worker {
    handle: Handle,
    /// Changes whenever a lease begins.
    leases: watch::Receiver<()>,
}

impl Worker {
    fn start(server: &Server, polling: Polling) -> Self {
        let link = server.link();
        link.enable_hand_offs();
        let (peers, driver) = discover(Network(link), pairs("feeds"));
        let handle = peers.handle();
        let (sender, leases) = watch::channel(());
        let work = peers.run(async move |lease| {
            sender.send_replace(());
            lease.ended().await;
            Ok::<_, Infallible>(())
        });
        tokio::spawn(polling.run(join(driver, work)));
        Self { handle, leases }
    }

    async fn next_lease(&mut self) {
        self.leases.changed().await.unwrap();
    }
}

/// Stops a worker whose lease has lasted for `age`, and returns how long its successor then takes
/// to get a lease. Returns the longest such time in a group of three, over all workers and over
/// two phases of the interval.
async fn longest_hand_off(age: f64, polling: Polling) -> f64 {
    let mut longest = 0.0_f64;
    for index in 0..3 {
        for phase in [0.3, 2.3] {
            let server = Server::new();
            pass(phase).await;
            let mut workers = [(); 3].map(|()| Worker::start(&server, polling));
            workers[index].next_lease().await;
            let standby = age.min(1.0);
            pass(age - standby).await;
            let mut successor = Worker::start(&server, polling);
            pass(standby).await;
            workers[index].handle.shutdown();
            let stopped_at = Instant::now();
            successor.next_lease().await;
            longest = longest.max(stopped_at.elapsed().as_secs_f64());
            for worker in workers.iter().chain([&successor]) {
                worker.handle.stop();
            }
        }
    }
    longest
}

#[tokio::test(start_paused = true)]
async fn a_stop_in_the_first_interval_of_a_lease_delays_the_successor_by_up_to_an_interval() {
    assert_matches!(longest_hand_off(0.0, Polling::OnWakeUp).await, 4.5..5.1);
    assert_matches!(longest_hand_off(3.0, Polling::OnWakeUp).await, 1.5..2.1);
    assert_matches!(longest_hand_off(5.0, Polling::OnWakeUp).await, ..0.5);
}

/// Changes the size of a group, and replaces the worker at `index` after `delay`. Returns how long
/// the successor then takes to get a lease.
async fn hand_off_after_resize([before, after]: [usize; 2], index: usize, delay: f64) -> f64 {
    let server = Server::new();
    let start = || Worker::start(&server, Polling::OnWakeUp);
    let mut workers: Vec<_> = (0..before).map(|_| start()).collect();
    pass(20.3).await;
    for worker in workers.iter().skip(after) {
        worker.handle.shutdown();
    }
    workers.resize_with(before.max(after), start);
    pass(delay).await;
    let mut successor = start();
    pass(0.4).await;
    workers[index].handle.shutdown();
    let stopped_at = Instant::now();
    successor.next_lease().await;
    for worker in workers.iter().chain([&successor]) {
        worker.handle.stop();
    }
    stopped_at.elapsed().as_secs_f64()
}

#[tokio::test(start_paused = true)]
async fn a_stop_in_a_rebalance_can_delay_the_successor_by_over_three_intervals() {
    let mut longest = 0.0_f64;
    for sizes in [[2, 3], [3, 2]] {
        for index in 0..2 {
            for delay in 1..20 {
                longest = longest.max(hand_off_after_resize(sizes, index, delay.into()).await);
            }
        }
    }
    assert_matches!(longest, 17.0..18.5);
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_polls_every_100_ms_hands_over_at_once_but_not_every_250_ms() {
    assert_matches!(longest_hand_off(17.0, Polling::Every(0.1)).await, ..1.0);
    assert_matches!(longest_hand_off(17.0, Polling::Every(0.25)).await, 10.0..15.0);
}
