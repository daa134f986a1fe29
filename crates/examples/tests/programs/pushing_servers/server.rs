//! A server in memory, which accepts every login and then follows a script.

use std::cell::Cell;
use std::future::{Ready, ready};
use std::io;

use n_and_i_test_support::paused::pass;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, duplex};

/// What the server does after each login. It hangs up after the last step.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// Stays silent for this many seconds.
    Wait(f64),
    Send(&'static [u8]),
    /// Sends this many MiB without a newline.
    Flood(usize),
}

// A test on the paused clock has one thread.
thread_local! {
    pub(super) static SCRIPT: Cell<&'static [Step]> = const { Cell::new(&[]) };
    pub(super) static LOGINS: Cell<usize> = const { Cell::new(0) };
}

/// Replaces the sockets of the examples.
pub(super) type TcpStream = DuplexStream;

pub(super) trait Connect: Sized {
    fn connect(address: &str) -> Ready<io::Result<Self>>;
}

impl Connect for TcpStream {
    fn connect(_: &str) -> Ready<io::Result<Self>> {
        let (near, far) = duplex(1 << 20);
        tokio::spawn(serve(far));
        ready(Ok(near))
    }
}

async fn serve(socket: DuplexStream) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    socket.read_line(&mut String::new()).await?;
    LOGINS.set(LOGINS.get() + 1);
    socket.write_all(b"OK\n").await?;
    for &step in SCRIPT.get() {
        match step {
            Step::Wait(seconds) => pass(seconds).await,
            Step::Send(bytes) => socket.write_all(bytes).await?,
            Step::Flood(size) => socket.write_all(&vec![b'4'; size << 20]).await?,
        }
    }
    Ok(())
}
