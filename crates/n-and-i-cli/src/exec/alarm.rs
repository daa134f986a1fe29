//! Deadlines on the boot clock, which keeps running during a system suspend.

use std::time::Duration;

use n_and_i::{Instant, boot_time};

/// The maximum margin between killing a program and releasing its partition. The margin gives the
/// kill time to take effect on a busy machine.
const KILL_MARGIN: Duration = Duration::from_millis(250);

/// Returns how long before the end of its grace period a program is killed.
pub(super) fn kill_margin(grace: Duration) -> Duration {
    (grace / 8).min(KILL_MARGIN)
}

pub(super) fn earlier(time: Instant, by: Duration) -> Instant {
    let by = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
    Instant::from_nanos(time.as_nanos().saturating_sub(by))
}

/// Completes at `at`. If the system is suspended at that time, it completes when the system
/// resumes.
pub(super) async fn alarm(at: Instant) {
    #[cfg(target_os = "linux")]
    if let Ok(timer) = timer(at)
        && timer.readable().await.is_ok()
    {
        return;
    }
    // Fall back to an ordinary sleep where there is no boot-clock timer, as in some sandboxes. This
    // sleep does not count the time for which the system is suspended.
    loop {
        let left = at.saturating_duration_since(boot_time());
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left).await;
    }
}

#[cfg(target_os = "linux")]
fn timer(at: Instant) -> std::io::Result<tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>> {
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };

    let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
    let timer = timerfd_create(TimerfdClockId::Boottime, flags)?;
    // Zero would switch the timer off.
    let at = Duration::from_nanos(at.as_nanos().max(1));
    let it_value = Timespec::try_from(at).map_err(std::io::Error::other)?;
    let once = Itimerspec { it_interval: Timespec::default(), it_value };
    timerfd_settime(&timer, TimerfdTimerFlags::ABSTIME, &once)?;
    #[expect(deprecated, reason = "its successor is unsafe to call, for types other than this one")]
    tokio::io::unix::AsyncFd::new(timer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_alarm_fires_at_its_deadline_and_not_before() {
        for wait in [0, 1, 30] {
            let at = boot_time().saturating_add(Duration::from_millis(wait));
            alarm(at).await;
            assert!(boot_time() >= at, "{wait}");
        }
        alarm(Instant::from_nanos(0)).await;
    }
}
