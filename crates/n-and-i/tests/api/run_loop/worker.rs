//! A worker whose work is run, polled by hand, and what the work did.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use n_and_i::{Lease, Peers};
use n_and_i_test_support::manual::{
    Driver, INTERVAL, Loop, Outcome, Time, on_stall, poll_change, start,
};
use n_and_i_test_support::{Fault, Link};

/// Some work.
pub(crate) type Work = Pin<Box<dyn Future<Output = Outcome>>>;

/// A driver, and a run loop in a task of its own.
pub(crate) struct Worker {
    pub(crate) time: Time,
    pub(crate) registry: Link,
    pub(crate) task: Loop,
    log: Log,
}

/// What the work did, with the time in intervals.
#[derive(Clone)]
struct Log {
    time: Time,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Log {
    fn note(&self, text: impl AsRef<str>) {
        let intervals = Duration::from_nanos(self.time.reading().as_nanos()).as_secs_f64()
            / INTERVAL.as_secs_f64();
        self.lines.lock().unwrap().push(format!("{intervals:.2} {}", text.as_ref()));
    }
}

/// Notes when the work that holds it is dropped before it has returned.
struct Guard {
    log: Log,
    owned: String,
    returned: bool,
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.returned {
            self.log.note(format!("dropped {}", self.owned));
        }
    }
}

impl Worker {
    /// Each work notes its start, does what `then` says, and notes its end.
    pub(crate) fn start<W, F>(then: W) -> Self
    where
        W: Fn(Time, Lease) -> F + 'static,
        F: Future<Output = Outcome> + 'static,
    {
        let changes_read = 0;
        Self::start_late(changes_read, then)
    }

    /// Like `start`, with a loop that begins after `read` changes were read.
    pub(crate) fn start_late<W, F>(read: usize, then: W) -> Self
    where
        W: Fn(Time, Lease) -> F + 'static,
        F: Future<Output = Outcome> + 'static,
    {
        let (time, registry, mut driver, mut peers) = start();
        for _ in 0..read {
            wait_for_change(&mut driver, &mut peers);
        }
        let handle = peers.handle();
        let log = Log { time: time.clone(), lines: Arc::default() };
        let (notes, clock) = (log.clone(), time.clone());
        let running = peers.run(move |lease: Lease| {
            let owned = lease.to_string();
            notes.note(format!("start {owned}"));
            let (log, then) = (notes.clone(), then(clock.clone(), lease));
            async move {
                let mut guard = Guard { log: log.clone(), owned, returned: false };
                let outcome = then.await;
                guard.returned = true;
                log.note(format!("end {}", guard.owned));
                outcome
            }
        });
        Self { time, registry, task: Loop::new(driver, handle, running), log }
    }

    /// Lets this much time pass, and everybody run whenever a timer is due on the way.
    pub(crate) fn pass_intervals(&mut self, intervals: f64) {
        self.time.clone().pass(INTERVAL.mul_f64(intervals), || self.poll());
    }

    /// The same, but the driver does not run.
    pub(crate) fn pass_intervals_without_driver(&self, intervals: f64) {
        // Unlike `Time::pass`, this does not poll before the first timer.
        let mut left = INTERVAL.mul_f64(intervals);
        while !left.is_zero() {
            left -= self.time.advance(left);
            self.task.run.poll();
        }
    }

    pub(crate) fn poll(&mut self) {
        // Each may have something for the other.
        self.task.poll();
        self.task.poll();
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.task.driver.is_none()
    }

    /// So many others register in each of the next intervals.
    pub(crate) fn join(&mut self, others: impl IntoIterator<Item = u128>) {
        for others in others {
            self.registry.register_others(others);
            self.pass_intervals(1.0);
        }
    }

    /// The next time the driver has read its clock after an answer, everything stands still until
    /// then; and when it goes on, the run loop happens to come first.
    pub(crate) fn stall_until(&self, intervals: f64) {
        self.registry.plan([Fault::Stall]);
        let (time, run) = (self.time.clone(), self.task.run.clone());
        on_stall(move || {
            let until = n_and_i::Instant::from_elapsed(INTERVAL.mul_f64(intervals));
            time.suspend(until.saturating_duration_since(time.reading()));
            run.poll();
        });
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        std::mem::take(&mut *self.log.lines.lock().unwrap())
    }
}

fn wait_for_change(driver: &mut Driver, peers: &mut Peers) {
    while poll_change(peers).is_pending() {
        driver.run(INTERVAL / 8);
    }
}

/// Goes on until it is told to end, and then for that many intervals.
pub(crate) fn drain_for_intervals(drain: f64) -> impl Fn(Time, Lease) -> Work {
    move |time, lease| {
        Box::pin(async move {
            lease.ended().await;
            if drain > 0.0 {
                time.sleep_for(INTERVAL.mul_f64(drain)).await;
            }
            Ok(())
        })
    }
}
