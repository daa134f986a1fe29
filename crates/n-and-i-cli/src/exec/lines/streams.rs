//! The streams to and from the program: two pipes, or the halves of a socket. Neither can block the
//! worker.

use std::future::pending;
use std::io::{self, BufReader, Write};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::messages::{EXAMPLE, Event, Malformed, Message, read_messages};
use super::output::split_output;
use crate::blocking::Blocking;

/// How many lines are buffered in each direction.
const BATCH: usize = 256;
/// How long to wait for the remaining output of a program that has ended. This wait delays the
/// program's restart, or the worker's departure from the group.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Splits the program's connection.
pub(super) fn split_socket(connection: UnixStream) -> io::Result<(Input, Output)> {
    let connection = connection.into_std()?;
    let reader = BufReader::new(Blocking(connection.try_clone()?));
    // Dropping this write half shuts down only the write direction, so the program sees EOF but can
    // still send messages.
    let (_, writer) = UnixStream::from_std(connection)?.into_split();
    let output = Output::spawn(Arc::default(), |deliver| read_messages(reader, deliver))?;
    Ok((Input::new(writer), output))
}

/// The stream that the program reads. `Input::default()` is a closed stream.
#[derive(Default)]
pub(super) struct Input {
    stream: Option<Box<dyn AsyncWrite + Unpin>>,
    unwritten: Vec<u8>,
}

impl Input {
    /// Opens a pipe for the program's standard input.
    pub(super) fn pipe() -> io::Result<(Self, Stdio)> {
        let (theirs, ours) = io::pipe()?;
        Ok((Self::new(pipe::Sender::from_owned_fd(ours.into())?), theirs.into()))
    }

    fn new(stream: impl AsyncWrite + Unpin + 'static) -> Self {
        Self { stream: Some(Box::new(stream)), unwritten: Vec::new() }
    }

    /// Fills the write buffer with a batch of events from `next`. Does nothing until the previous
    /// batch has been written completely.
    pub(super) fn refill(&mut self, next: impl FnMut() -> Option<Event>) {
        if self.unwritten.is_empty() {
            for event in std::iter::from_fn(next).take(BATCH) {
                serde_json::to_writer(&mut self.unwritten, &event).expect("numbers can be written");
                self.unwritten.push(b'\n');
            }
        }
    }

    /// Writes some of the batch. Never completes if there is nothing to write. Cancel safe.
    pub(super) async fn write(&mut self) -> io::Result<()> {
        let stream = match &mut self.stream {
            Some(stream) if !self.unwritten.is_empty() => stream,
            _ => return pending().await,
        };
        let written = stream.write(&self.unwritten).await?;
        self.unwritten.drain(..written);
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.stream = None;
    }
}

/// The stream that the program writes. `Output::default()` is a stream that has already ended.
#[derive(Default)]
pub(super) struct Output {
    messages: Option<mpsc::Receiver<Message>>,
    /// Whether the reader thread is in the middle of copying the program's output to the standard
    /// output of `exec`.
    is_printing: Arc<AtomicBool>,
}

impl Output {
    /// Opens a pipe for the program's standard output.
    pub(super) fn pipe() -> io::Result<(Self, Stdio)> {
        let (ours, theirs) = io::pipe()?;
        let is_printing = Arc::<AtomicBool>::default();
        let output = Self::spawn(Arc::clone(&is_printing), move |deliver| {
            let mut stdout = Blocking(io::stdout());
            let print = |bytes: &[u8]| {
                is_printing.store(true, Ordering::Relaxed);
                // Ignore errors. This thread also reads the program's acknowledgements, so it must
                // go on even if the standard output of `exec` is closed.
                let _ = stdout.write_all(bytes).and_then(|()| stdout.flush());
                is_printing.store(false, Ordering::Relaxed);
            };
            split_output(BufReader::new(ours), print, deliver)
        })?;
        Ok((output, theirs.into()))
    }

    /// Runs `read` on its own thread, because copying the program's ordinary output to our standard
    /// output can block.
    fn spawn(
        is_printing: Arc<AtomicBool>,
        read: impl FnOnce(&dyn Fn(Result<Message, Malformed>)) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, messages) = mpsc::channel(BATCH);
        thread::Builder::new().name("output".into()).spawn(move || {
            // A connection reset is not worth logging. It happens whenever a program exits without
            // having read all its lines.
            if let Err(error) = read(&|parsed| forward(parsed, &sender))
                && error.kind() != io::ErrorKind::ConnectionReset
            {
                tracing::error!(%error, "cannot read the program's output");
            }
        })?;
        Ok(Self { messages: Some(messages), is_printing })
    }

    /// Returns the next batch of messages, or `None` at the end of the stream. Once it has returned
    /// `None`, further calls never complete. Cancel safe.
    pub(super) async fn read(&mut self) -> Option<Vec<Message>> {
        let Some(messages) = &mut self.messages else { return pending().await };
        let mut batch = Vec::new();
        if messages.recv_many(&mut batch, BATCH).await == 0 {
            self.messages = None;
            return None;
        }
        Some(batch)
    }

    pub(super) fn has_ended(&self) -> bool {
        self.messages.as_ref().is_none_or(mpsc::Receiver::is_closed)
    }

    /// Waits up to `FLUSH_TIMEOUT` for the remaining output of a program that has ended, and
    /// discards any messages in it. Returns `true` if some output is still waiting to be written to
    /// the standard output of `exec`.
    pub(super) async fn finish(&mut self) -> bool {
        let Some(messages) = &mut self.messages else { return false };
        let end = async { while messages.recv().await.is_some() {} };
        // A timeout alone does not mean that output is waiting. A process that `exec` cannot kill
        // may keep the pipe open without printing anything.
        timeout(FLUSH_TIMEOUT, end).await.is_err() && self.is_printing.load(Ordering::Relaxed)
    }
}

fn forward(parsed: Result<Message, Malformed>, messages: &mpsc::Sender<Message>) {
    match parsed {
        // Ignore errors: the receiver is dropped only after the program has died.
        Ok(message) => drop(messages.blocking_send(message)),
        Err(Malformed { line, error }) => {
            tracing::error!(%line, %error, example = %EXAMPLE, "malformed message ignored");
        }
    }
}
