//! The only way in which a test may be retried.
//!
//! A test in real time can fail because the machine stalls, but a blind retry would also hide real
//! bugs. So each attempt runs beside a thread that measures stalls. A failed attempt is retried
//! only if that thread saw a stall that could explain the failure.

use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::time::Duration;

use futures_lite::future::block_on;

use crate::stall::StallMeter;

/// The interval of each attempt, as a multiple of the first.
const SCALES: [u32; 5] = [1, 2, 4, 8, 8];
/// Intervals stop growing here, so that groups still settle within the timeout of `eventually`.
const LONGEST_INTERVAL: Duration = Duration::from_secs(16);
/// A delay counts as a stall if it is at least the interval divided by this. That is just under
/// half of the default gap, which is the protocol's allowance for two requests.
const STALL_DIVISOR: u32 = 16;

/// Runs a test on real time, and retries it with a longer interval if it failed during a measured
/// stall of the machine.
///
/// `attempt` receives the interval to use. It returns `Err` only for a failure that a stall can
/// cause, such as an expired lease. It asserts everything else, above all exclusivity: a panic is
/// never retried. An `Err` without a stall fails the test too.
///
/// Each retry appends a line to the file that `RETRY_LOG` names. `tests/run` prints that file.
pub async fn retry_after_stall_async<T>(
    claim: &str,
    first_interval: Duration,
    mut attempt: impl AsyncFnMut(Duration) -> Result<T, String>,
) -> T {
    let measured = async |interval| {
        let meter = StallMeter::start(interval);
        attempt(interval).await.map_err(|failure| (failure, meter.stop()))
    };
    retry(claim, first_interval, measured, append_to_log).await
}

/// [`retry_after_stall_async`] for blocking tests.
pub fn retry_after_stall<T>(
    claim: &str,
    first_interval: Duration,
    mut attempt: impl FnMut(Duration) -> Result<T, String>,
) -> T {
    block_on(retry_after_stall_async(claim, first_interval, async |interval| attempt(interval)))
}

/// Applies the retry policy. A failed attempt returns its message and the stall that was measured.
async fn retry<T>(
    claim: &str,
    first_interval: Duration,
    mut attempt: impl AsyncFnMut(Duration) -> Result<T, (String, Duration)>,
    mut log: impl FnMut(&str),
) -> T {
    let mut previous: Option<String> = None;
    for scale in SCALES {
        previous.inspect(|summary| log(summary));
        let interval = (first_interval * scale).min(LONGEST_INTERVAL).max(first_interval);
        let (failure, stall) = match attempt(interval).await {
            Ok(value) => return value,
            Err(failed) => failed,
        };
        let summary = format!("{claim}: the machine lost {stall:.0?} of a {interval:?} interval");
        assert!(stall >= interval / STALL_DIVISOR, "{summary}, which does not explain: {failure}");
        eprintln!("{summary}: {failure}");
        previous = Some(summary);
    }
    panic!("{claim}: failed in all {} attempts, each during a stall", SCALES.len());
}

fn append_to_log(summary: &str) {
    let Some(path) = env::var_os("RETRY_LOG") else { return };
    let file = OpenOptions::new().create(true).append(true).open(path);
    // Write the line in one call, so that the lines of parallel test binaries do not interleave.
    file.and_then(|mut file| file.write_all(format!("{summary}\n").as_bytes()))
        .expect("RETRY_LOG names a writable file");
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Runs a test that fails once for each of `stalls`, which are in milliseconds. Returns the
    /// interval of the attempt that succeeded, and the number of logged retries.
    fn fail_during(stalls: &[u64]) -> (Duration, usize) {
        let (mut stalls, mut retries) = (stalls.iter(), 0);
        let attempt = async |interval| match stalls.next() {
            Some(&stall) => Err(("lease expired".to_owned(), Duration::from_millis(stall))),
            None => Ok(interval),
        };
        (block_on(retry("claim", SECOND, attempt, |_| retries += 1)), retries)
    }

    #[test]
    fn each_retry_is_logged_and_doubles_the_interval() {
        assert_eq!(fail_during(&[]), (SECOND, 0));
        assert_eq!(fail_during(&[63, 125]), (4 * SECOND, 2));
    }

    #[test]
    #[should_panic(expected = "124ms of a 2s interval, which does not explain: lease expired")]
    fn a_failure_without_a_stall_is_final() {
        fail_during(&[500, 124]);
    }

    #[test]
    #[should_panic(expected = "failed in all 5 attempts")]
    fn retries_are_limited() {
        fail_during(&[1_000; 5]);
    }
}
