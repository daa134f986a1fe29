//! The program's standard input and output. Neither can block the worker.

use std::future::pending;
use std::io::{self, BufReader, PipeReader};
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::messages::{EXAMPLE, Event, Malformed, Message, split_output};

/// How many lines are buffered in each direction.
const BATCH: usize = 256;
/// How long a dead program's last prints may wait for the reader of our output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The worker's end of the program's standard input.
pub(super) struct Input {
    pipe: Option<pipe::Sender>,
    unwritten: Vec<u8>,
}

impl Input {
    pub(super) fn open() -> io::Result<(Self, Stdio)> {
        let (theirs, ours) = io::pipe()?;
        let pipe = Some(pipe::Sender::from_owned_fd(ours.into())?);
        Ok((Self { pipe, unwritten: Vec::new() }, theirs.into()))
    }

    /// Takes a batch of events, if the previous batch is written.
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
        let Some(pipe) = self.pipe.as_mut().filter(|_| !self.unwritten.is_empty()) else {
            return pending().await;
        };
        let written = pipe.write(&self.unwritten).await?;
        self.unwritten.drain(..written);
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.pipe = None;
    }
}

/// The worker's end of the program's standard output.
pub(super) struct Output {
    messages: mpsc::Receiver<Message>,
    has_ended: bool,
}

impl Output {
    pub(super) fn open() -> io::Result<(Self, Stdio)> {
        let (ours, theirs) = io::pipe()?;
        let (sender, messages) = mpsc::channel(BATCH);
        // A thread, because passing prints through can block.
        thread::Builder::new().name("output".into()).spawn(move || forward(ours, &sender))?;
        Ok((Self { messages, has_ended: false }, theirs.into()))
    }

    /// Returns a batch of messages, or `None` at the end of the output, and then never completes. Cancel safe.
    pub(super) async fn read(&mut self) -> Option<Vec<Message>> {
        if self.has_ended {
            return pending().await;
        }
        let mut batch = Vec::new();
        self.has_ended = self.messages.recv_many(&mut batch, BATCH).await == 0;
        (!self.has_ended).then_some(batch)
    }

    /// Waits for the last prints of a dead program, and discards its messages.
    pub(super) async fn finish(mut self) {
        let end = async { while self.messages.recv().await.is_some() {} };
        let _ = timeout(FLUSH_TIMEOUT, end).await;
    }
}

fn forward(pipe: PipeReader, messages: &mpsc::Sender<Message>) {
    let result = split_output(BufReader::new(pipe), io::stdout(), |parsed| match parsed {
        // Sending fails only after the program's death.
        Ok(message) => drop(messages.blocking_send(message)),
        Err(Malformed { line, error }) => {
            tracing::error!(%line, %error, example = %EXAMPLE, "malformed message ignored");
        }
    });
    if let Err(error) = result {
        tracing::error!(%error, "cannot read the program's output");
    }
}
