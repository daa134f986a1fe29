//! Detects a program that cannot work because nothing reads its output any more.
//!
//! The program inherits the output streams of `exec`. If their reader has died, a program that
//! prints fails in every run, and the worker would keep its tasks for ever. But a closed stream
//! alone proves nothing, because a program that logs to a file never notices it.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::exec::backoff::HEALTHY;
use crate::exec::exit_code;

/// The exit code of a program that SIGPIPE has killed, and of a shell whose last command it killed.
const SIGPIPE_CODE: u8 = 128 + 13;
/// After this many failures in a row, a closed stream is taken to be their cause. Python and Node
/// ignore SIGPIPE, and exit with an ordinary code instead.
const MAX_FAILURES: u32 = 6;

/// Follows the runs of one program.
#[derive(Debug)]
pub(super) struct OutputWatch {
    /// With `--json-lines`, the program inherits only standard error.
    inherits_stdout: bool,
    /// The failures since the program last succeeded or had a healthy run.
    failures: u32,
}

impl OutputWatch {
    pub(super) fn new(inherits_stdout: bool) -> Self {
        Self { inherits_stdout, failures: 0 }
    }

    /// Records that the program has exited by itself after running for `run`. Returns whether the
    /// worker must leave its group instead of restarting the program.
    pub(super) fn must_leave(&mut self, exit: ExitStatus, run: Duration) -> bool {
        let must_leave = self.record_exit(exit, run) && self.is_closed();
        if must_leave {
            tracing::error!(%exit, "worker leaves, nothing reads the output of exec: redirect it to a file");
        }
        must_leave
    }

    /// Records that a run has lasted this long.
    pub(super) fn record_run(&mut self, run: Duration) {
        if run >= HEALTHY {
            self.failures = 0;
        }
    }

    /// Returns whether the program fails as it would with a closed stream.
    fn record_exit(&mut self, exit: ExitStatus, run: Duration) -> bool {
        self.record_run(run);
        self.failures = if exit.success() { 0 } else { self.failures.saturating_add(1) };
        exit_code(exit) == SIGPIPE_CODE || self.failures >= MAX_FAILURES
    }

    /// Returns whether a stream that the program inherits has lost its reader.
    fn is_closed(&self) -> bool {
        let (stderr, stdout) = (io::stderr(), io::stdout());
        let mut streams = vec![PollFd::new(&stderr, PollFlags::OUT)];
        if self.inherits_stdout {
            streams.push(PollFd::new(&stdout, PollFlags::OUT));
        }
        let closed = PollFlags::ERR | PollFlags::HUP;
        poll(&mut streams, Some(&Timespec::default())).is_ok()
            && streams.iter().any(|stream| stream.revents().intersects(closed))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    const SHORT: Duration = Duration::from_secs(1);

    fn exited(code: i32) -> ExitStatus {
        ExitStatus::from_raw(code << 8)
    }

    /// Returns how many more short runs must fail until the output is suspected.
    fn failures_left(watch: &mut OutputWatch) -> Option<u32> {
        (1..100).find(|_| watch.record_exit(exited(1), SHORT))
    }

    fn after_five(code: i32) -> OutputWatch {
        let mut watch = OutputWatch::new(true);
        for _ in 0..5 {
            assert!(!watch.record_exit(exited(code), SHORT));
        }
        watch
    }

    #[test]
    fn the_output_is_suspected_at_the_sixth_failure_in_a_row() {
        assert_eq!(failures_left(&mut after_five(1)), Some(1));
        assert_eq!(failures_left(&mut after_five(0)), Some(6));
    }

    #[test]
    fn a_success_or_a_healthy_run_restarts_the_count() {
        for (code, run, left) in [(0, SHORT, 6), (1, HEALTHY, 5)] {
            let mut watch = after_five(1);
            assert!(!watch.record_exit(exited(code), run));
            assert_eq!(failures_left(&mut watch), Some(left));
        }
        for (stopped_after, left) in [(HEALTHY, 6), (SHORT, 1)] {
            let mut watch = after_five(1);
            watch.record_run(stopped_after);
            assert_eq!(failures_left(&mut watch), Some(left));
        }
    }
}
