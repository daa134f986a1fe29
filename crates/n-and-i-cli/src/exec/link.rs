//! Spawning and IPC for the processes of `exec`. A child's standard input is a socket to its
//! parent.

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

/// A child's message to its parent, as a line of JSON: the program's deadline in nanoseconds of the
/// boot clock, and its process group (0 before it starts).
pub(super) type Notice = (u64, i32);

/// The deadline when no program runs.
pub(super) const NEVER: Instant = Instant::from_nanos(u64::MAX);

/// Returns a command that re-executes this binary, even if its file was replaced, and the parent's
/// end of the socket.
pub(super) fn below(role: &str) -> io::Result<(CommandWrap, UnixStream)> {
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

/// Returns the socket to the parent, and ignores termination signals, so that only the parent
/// triggers a shutdown.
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
    /// Used to skip duplicates.
    last_sent: Notice,
    /// Whether a deadline of the current run had passed before the next one was reported.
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

    /// Returns whether the parent has killed the current run, which has ended with `status`.
    ///
    /// The lease cannot tell. If this process freezes just after a renewal, the parent enforces the
    /// deadline from before that renewal, while the lease is still live.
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
