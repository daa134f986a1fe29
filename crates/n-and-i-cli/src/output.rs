//! Output whose reader may leave early.

use std::io;

/// Treats a write as done if the reader has closed the pipe, as `head` does.
///
/// Use it where a verdict follows the write. With `?` alone, the command would end there with exit
/// code 0, and a script with `pipefail` would take a failure for success.
pub(crate) fn ignore_closed_pipe(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}
