//! The keeper process, which runs the program for one partition on behalf of the worker.
//!
//! Keepers exist so that each program has its own subreaper. When a process exits, the kernel
//! reparents its children to the nearest subreaper. If that were the worker, it could not tell
//! which partition an orphan belongs to, and so could not detect that all processes of one program
//! are gone.

use std::cell::Cell;
use std::fmt;
use std::io;
use std::process::ExitCode;
use std::time::Duration;

use n_and_i::{Config, Instant, Partitions, boot_time};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, BufReader, Lines};
use tokio::sync::Notify;
use tracing::Instrument;

use crate::exec::Exec;
use crate::exec::alarm::alarm;
use crate::exec::link::{Notices, parent_socket};
use crate::exec::program::{Ownership, Program};

/// A partition's state. The worker sends it as a line of JSON on every change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) partition: i32,
    pub(super) token: i64,
    pub(super) is_live: bool,
    /// The program's deadline, in nanoseconds on the boot clock.
    pub(super) deadline: u64,
    /// The minimum time between the end of ownership and the deadline.
    pub(super) grace: Duration,
    /// Whether a shutdown was requested.
    pub(super) is_stopping: bool,
}

/// Runs the program until the partition is lost, or until the program exits and is not to be
/// restarted.
pub(super) async fn run(exec: &Exec, config: &Config<Partitions>) -> io::Result<ExitCode> {
    let mut socket = parent_socket()?;
    let (orders, notices) = socket.split();
    let mut orders = BufReader::new(orders).lines();
    let Some(first) = next(&mut orders).await else { return Ok(ExitCode::FAILURE) };
    let is_stopping = Cell::new(first.is_stopping);
    let mut program = Program::new(exec, Notices::new(notices), &is_stopping)?;
    let held = Held { latest: Cell::new(first), is_over: Cell::default(), changed: Notify::new() };
    let worker_is_gone = async {
        while let Some(order) = next(&mut orders).await {
            held.latest.set(order);
            is_stopping.set(order.is_stopping);
            held.changed.notify_waiters();
        }
    };
    let number = first.partition.to_string();
    let count = config.group().partitions().unwrap_or_default().to_string();
    let owned = vec![
        ("N_AND_I_PARTITION", number.clone()),
        // Also set the variable that lists all partitions, so that a program that was written for
        // several partitions works unchanged.
        ("N_AND_I_PARTITIONS", number),
        ("N_AND_I_PARTITION_COUNT", count),
    ];
    // If the socket to the worker is full, the event is lost. That is acceptable, because it only
    // delays the report of a crash loop.
    let forward = |notices: &Notices<'_>, event| _ = notices.send(&event);
    // The span adds the partition to the keeper's log lines. It has the error level, so that it is
    // enabled at every verbosity.
    let span = tracing::error_span!("exec", partition = first.partition);
    tokio::select! {
        biased;
        () = worker_is_gone => {
            program.processes.kill_all().await;
            Ok(ExitCode::FAILURE)
        }
        end = program.run(&held, &owned, forward).instrument(span) => {
            program.report(end.as_ref());
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Reads the next update. Returns `None` if the worker has exited.
async fn next(orders: &mut Lines<impl AsyncBufRead + Unpin>) -> Option<Order> {
    serde_json::from_str(&orders.next_line().await.ok()??).ok()
}

/// The keeper's view of its partition.
struct Held {
    latest: Cell<Order>,
    /// Whether ownership has ended. Once set, this is never cleared, even by a later renewal,
    /// because the program has already been told to stop.
    is_over: Cell<bool>,
    changed: Notify,
}

impl Held {
    /// Returns the time at which ownership ends unless the worker sends another update. This lets
    /// the keeper stop the program in time even if the worker hangs.
    fn ends(&self) -> Instant {
        let Order { deadline, grace, .. } = self.latest.get();
        let grace = u64::try_from(grace.as_nanos()).unwrap_or(u64::MAX);
        Instant::from_nanos(deadline.saturating_sub(grace))
    }
}

impl Ownership for Held {
    fn token(&self) -> i64 {
        self.latest.get().token
    }

    fn is_live(&self) -> bool {
        let is_live = self.latest.get().is_live && boot_time() < self.ends();
        self.is_over.set(self.is_over.get() || !is_live);
        !self.is_over.get()
    }

    async fn ended(&self) {
        loop {
            // Subscribe before reading the state, to avoid a lost wake-up.
            let changed = self.changed.notified();
            if !self.is_live() {
                return;
            }
            tokio::select! {
                () = changed => {}
                () = alarm(self.ends()) => {}
            }
        }
    }

    fn deadline(&self) -> Instant {
        Instant::from_nanos(self.latest.get().deadline)
    }

    async fn closed(&self) {
        loop {
            tokio::select! {
                () = self.changed.notified() => {}
                () = alarm(self.deadline()) => return,
            }
        }
    }

    fn grace(&self) -> Duration {
        self.latest.get().grace
    }
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {}", self.latest.get().partition)
    }
}
