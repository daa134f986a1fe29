//! The modes of `exec`, for behaviour that must hold in several of them.

use std::process::Command;
use std::thread;

use n_and_i_test_support::RedisServer;

use crate::exec::shell;
use crate::exec::timing::{WIDE_GAP, vacant_server};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Pairs,
    Partitions,
    Each,
    Socket,
    JsonLines,
}

impl Mode {
    pub(super) const ALL: [Self; 5] =
        [Self::Pairs, Self::Partitions, Self::Each, Self::Socket, Self::JsonLines];

    /// The modes in which the first program starts at once, whatever the interval.
    pub(super) const WITH_PARTITIONS: [Self; 4] =
        [Self::Partitions, Self::Each, Self::Socket, Self::JsonLines];

    /// Returns options with which a lone worker runs one program.
    fn options(self) -> &'static [&'static str] {
        match self {
            Self::Pairs => &[WIDE_GAP],
            Self::Partitions => &["--partitions=4"],
            Self::Each => &["--partitions=1", "--each"],
            Self::Socket => &["--partitions=4", "--socket"],
            Self::JsonLines => &["--partitions=4", "--json-lines"],
        }
    }

    pub(super) fn server(self) -> RedisServer {
        if self == Self::Pairs { RedisServer::start() } else { vacant_server() }
    }

    /// Like [`shell`]. The script can call `job.py` as `python3 -S "$JOB"`.
    pub(super) fn shell(
        self,
        server: &RedisServer,
        interval: &str,
        more: &[&str],
        script: &str,
    ) -> Command {
        let mut command = shell(server, interval, &[self.options(), more].concat(), script);
        command.env("JOB", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/exec/job.py"));
        command
    }
}

/// Runs `check` in these modes concurrently. A panic names its mode as the thread.
pub(super) fn in_modes(modes: &[Mode], check: impl Fn(Mode) + Sync) {
    thread::scope(|scope| {
        for mode in modes {
            let builder = thread::Builder::new().name(format!("{mode:?}"));
            builder.spawn_scoped(scope, || check(*mode)).unwrap();
        }
    });
}
