//! Handles output to a pipe that the reader may close early.

use std::io;

/// Treats a write as successful if the reader has closed the pipe, as `head` does.
///
/// Use this for a write that comes before the command returns its exit code. `main` turns a broken
/// pipe into exit code 0, so with `?` alone, a failing command would end at that write and report
/// success, even to a script that uses `pipefail`.
pub(crate) fn ignore_closed_pipe(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}
