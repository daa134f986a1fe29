//! Measures how long the machine keeps a runnable thread waiting.
//!
//! A thread sleeps in short ticks, and records by how much each wake-up is late. The result is the
//! greatest sum of those delays within one window. `retry_after_stall` uses it to tell an
//! overloaded machine from a bug.

use std::collections::VecDeque;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// How often the meter's thread wakes.
const TICK: Duration = Duration::from_millis(5);
/// How late a timer may fire on an idle machine.
const TIMER_SLACK: Duration = Duration::from_micros(500);

/// Records how long a thread waits for a CPU. The thread is separate from every runtime, so code
/// that blocks its executor does not count as a stall.
pub(crate) struct StallMeter {
    running: Sender<()>,
    thread: JoinHandle<Duration>,
}

impl StallMeter {
    /// Starts measuring. Delays add up if they end within `window` of each other.
    pub(crate) fn start(window: Duration) -> Self {
        let (running, stopped) = mpsc::channel();
        let mut previous = Instant::now();
        let thread = thread::spawn(move || {
            let mut delays = Delays { window, ..Delays::default() };
            loop {
                let is_running = stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout);
                // The scheduler favours a thread that has just woken. Queue behind the others, as a
                // busy thread does.
                thread::yield_now();
                let now = Instant::now();
                delays.record(now, (now - previous).saturating_sub(TICK + TIMER_SLACK));
                previous = now;
                if !is_running {
                    return delays.worst;
                }
            }
        });
        Self { running, thread }
    }

    /// Returns the most time that was lost within one window.
    pub(crate) fn stop(self) -> Duration {
        drop(self.running);
        self.thread.join().expect("the meter does not panic")
    }
}

/// The sum of delays over a sliding window.
#[derive(Default)]
struct Delays {
    window: Duration,
    recent: VecDeque<(Instant, Duration)>,
    sum: Duration,
    worst: Duration,
}

impl Delays {
    fn record(&mut self, now: Instant, delay: Duration) {
        while let Some(&(_, old)) = self.recent.front().filter(|(at, _)| now - *at > self.window) {
            self.sum -= old;
            self.recent.pop_front();
        }
        self.recent.push_back((now, delay));
        self.sum += delay;
        self.worst = self.worst.max(self.sum);
    }
}

#[cfg(test)]
mod tests {
    use std::process::{self, Command};

    use super::*;

    #[test]
    fn only_delays_within_one_window_add_up() {
        let (start, millis) = (Instant::now(), Duration::from_millis);
        let mut delays = Delays { window: millis(100), ..Delays::default() };
        for (at, delay) in [(0, 10), (90, 20), (150, 15), (400, 30)] {
            delays.record(start + millis(at), millis(delay));
        }
        assert_eq!(delays.worst, millis(35));
    }

    #[test]
    fn a_suspended_process_measures_a_stall() {
        const IS_CHILD: &str = "SUSPEND_SELF";
        // Suspend a child process instead of this one. Job control would notice if the test
        // runner's own child stopped.
        if std::env::var_os(IS_CHILD).is_none() {
            let mut child = Command::new(std::env::current_exe().unwrap());
            let output = child.arg("a_suspended_process").env(IS_CHILD, "1").output().unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
            return;
        }
        let meter = StallMeter::start(Duration::from_secs(1));
        let script = format!("kill -STOP {0}; sleep 1; kill -CONT {0}", process::id());
        assert!(Command::new("sh").args(["-c", &script]).status().unwrap().success());
        let stall = meter.stop();
        assert!(stall > Duration::from_millis(200), "{stall:?}");
    }
}
