//! Writes log lines on another thread, for callers that must not wait for standard error.
//!
//! The program that `exec` runs writes to the same standard error. If a log collector falls behind,
//! the program can fill that stream, and any write to it then blocks.

use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use super::Output;

/// How many lines can be queued. Further lines are dropped.
const CAPACITY: usize = 256;
/// How long the process waits at exit for the queued lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The queue and its thread are created when the first line is written, so most processes never
/// need the thread.
static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);

/// A writer that never blocks.
pub(super) struct Background;

impl Write for Background {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
        if queue.is_none() {
            *queue = Queue::start().ok();
        }
        // Drop the line silently if it cannot be queued. If this returned an error, the subscriber
        // would report it on standard error, which could block.
        if let Some(queue) = &*queue {
            let _ = queue.lines.try_send(line.to_vec());
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Gives the waiting lines a moment to be written. Call it before the process exits.
pub(crate) fn finish() {
    let queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some(Queue { lines, finished }) = queue {
        drop(lines);
        let _ = finished.recv_timeout(FLUSH_TIMEOUT);
    }
}

struct Queue {
    lines: SyncSender<Vec<u8>>,
    finished: Receiver<()>,
}

impl Queue {
    fn start() -> io::Result<Self> {
        let (lines, waiting) = mpsc::sync_channel::<Vec<u8>>(CAPACITY);
        let (report_end, finished) = mpsc::channel();
        thread::Builder::new().name("log".into()).spawn(move || {
            for line in waiting {
                // If standard error is gone, there is nowhere else to write to.
                let _ = Output.write_all(&line);
            }
            let _ = report_end.send(());
        })?;
        Ok(Self { lines, finished })
    }
}
