//! Writes log lines on another thread, for callers that must not wait for standard error.
//!
//! The program under `exec` shares that stream, and can fill it while a log collector lags.

use std::io::{self, Write};
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use super::Output;

/// How many lines can wait. Further ones are dropped.
const CAPACITY: usize = 256;
/// How long the waiting lines can delay the exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// `None` before the first line, so that most processes need no thread.
static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);

/// A writer that never blocks.
pub(super) struct Background;

impl Write for Background {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = QUEUE.lock().unwrap_or_else(PoisonError::into_inner);
        if queue.is_none() {
            *queue = Queue::start().ok();
        }
        // Return no error, because the subscriber would report it on standard error.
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
