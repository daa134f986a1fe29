//! Spawns the internal processes of `exec`, and lets them talk to each other. Each child's standard
//! input is a socket that is connected to its parent.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Command, ExitStatus};

use n_and_i::{Instant, boot_time};
use process_wrap::std::{CommandWrap, ResetSigmask};
use rustix::process::{Pid, Signal};
use tokio::net::UnixStream;
use tokio::net::unix::WriteHalf;
use tokio::signal::unix::{SignalKind, signal};

/// The environment variable that selects a process's role. All roles get the same arguments.
pub(super) const ROLE: &str = "N_AND_I_SUPERVISED";

/// The message that a child sends to its parent, as a line of JSON. It contains the program's
/// deadline, in nanoseconds on the boot clock, and the program's process group, which is 0 until
/// the program has started.
pub(super) type Notice = (u64, i32);

/// The deadline when no program runs.
pub(super) const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// Builds the command for a child process with the given role, and returns it with the parent's end
/// of the socket to that child. The command runs this same binary, even if its file has since been
/// replaced.
pub(super) fn child_command(role: &str) -> io::Result<(CommandWrap, UnixStream)> {
    let path = if cfg!(target_os = "linux") {
        PathBuf::from("/proc/self/exe")
    } else {
        std::env::current_exe()?
    };
    let (socket, theirs) = UnixStream::pair()?;
    let mut command = Command::new(path);
    command.arg0("n-and-i").args(std::env::args_os().skip(1)).env(ROLE, role);
    command.stdin(OwnedFd::from(theirs.into_std()?));
    // Use a new process group, so that terminal signals reach only the supervisor.
    command.process_group(0);
    let mut command = CommandWrap::from(command);
    // The inherited signal mask may block SIGCHLD.
    command.wrap(ResetSigmask);
    Ok((command, socket))
}

/// Returns the socket to the parent. This also makes the process ignore termination signals, so
/// that only the parent can trigger a shutdown.
pub(super) fn parent_socket() -> io::Result<UnixStream> {
    // A service manager sends these signals to every process of the service.
    for kind in
        [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::quit(), SignalKind::hangup()]
    {
        // Registering a handler disables the default action permanently.
        drop(signal(kind)?);
    }
    UnixStream::from_std(StdUnixStream::from(io::stdin().as_fd().try_clone_to_owned()?))
}

/// Reports the program's deadline to the parent.
#[derive(Debug)]
pub(super) struct Notices<'a> {
    socket: WriteHalf<'a>,
    /// The notice that was sent last, which is kept to avoid sending duplicates.
    last_sent: Notice,
    /// Whether, at any point in the current run, the deadline known to the parent passed before
    /// this process had reported a new one. If so, the parent may have killed the program.
    was_overdue: bool,
}

impl<'a> Notices<'a> {
    pub(super) fn new(socket: WriteHalf<'a>) -> Self {
        Self { socket, last_sent: (0, 0), was_overdue: false }
    }

    /// Sends the notice if it has changed. If the socket is full, the next call retries.
    pub(super) fn report(&mut self, deadline: Instant, group: Option<Pid>) {
        self.was_overdue = group.is_some() && self.is_overdue();
        let notice = (deadline.as_nanos(), Pid::as_raw(group));
        if notice != self.last_sent && self.send(&notice) {
            self.last_sent = notice;
        }
    }

    /// Returns whether the current run, which has ended with `status`, was killed by the parent for
    /// missing its deadline.
    ///
    /// The state of the lease does not answer this question. If this process freezes just after a
    /// renewal, before it has reported the new deadline, the parent kills the program at the old
    /// deadline although the lease is still live.
    pub(super) fn has_parent_killed(&self, status: ExitStatus) -> bool {
        status.signal() == Some(Signal::KILL.as_raw()) && self.is_overdue()
    }

    fn is_overdue(&self) -> bool {
        let (deadline, _) = self.last_sent;
        let has_reported = deadline > 0;
        self.was_overdue || (has_reported && boot_time().as_nanos() >= deadline)
    }

    /// Returns whether the message was sent.
    pub(super) fn send(&self, message: &impl serde::Serialize) -> bool {
        let line = serde_json::to_string(message).expect("numbers and texts can be written") + "\n";
        // Never block on a suspended parent.
        self.socket.try_write(line.as_bytes()).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn a_deadline_is_sent_again_if_the_socket_buffer_was_full() {
        let (mut ours, mut theirs) = UnixStream::pair().unwrap();
        ours.writable().await.unwrap();
        let backlog = std::iter::from_fn(|| ours.try_write(b" ").ok()).sum();
        let mut notices = Notices::new(ours.split().1);
        notices.report(Instant::from_nanos(7), None);
        theirs.read_exact(&mut vec![0; backlog]).await.unwrap();
        notices.socket.writable().await.unwrap();
        notices.report(Instant::from_nanos(7), None);
        drop(ours);
        let mut received = String::new();
        theirs.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "[7,0]\n");
    }
}
