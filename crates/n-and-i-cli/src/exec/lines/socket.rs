//! The Unix socket of `--socket`. Each run of the program may connect once.

use std::fs::{self, DirBuilder};
use std::future::pending;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The delay before retrying an `accept` that has failed, for example because there are no free
/// file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The socket's path and the standard input, which are the same for every run of the program.
pub(super) struct Socket {
    pub(super) path: PathBuf,
    /// The standard input of `exec`, unless it is a terminal.
    pub(super) stdin: Option<OwnedFd>,
}

impl Socket {
    pub(super) fn stdin(&self) -> io::Result<Stdio> {
        self.stdin.as_ref().map_or(Ok(Stdio::null()), |stdin| Ok(stdin.try_clone()?.into()))
    }

    /// Creates a new listener at the socket's path. Each run gets its own listener, so that it
    /// cannot pick up a connection that an earlier run has left in the backlog.
    pub(super) fn listen(&self) -> io::Result<Listener> {
        // Ignore errors. If the old socket file cannot be removed, `bind` fails and reports the
        // problem.
        let _ = fs::remove_file(&self.path);
        // Recreate the directory, in case a cleaner of temporary files has removed it. Ignore
        // errors, because the directory usually still exists.
        let _ = self.path.parent().map(|parent| DirBuilder::new().mode(0o700).create(parent));
        let path = self.path.display().to_string();
        let listener = check_private(&self.path)
            .and_then(|()| UnixListener::bind(&self.path))
            .map_err(|error| io::Error::other(format!("cannot listen on \"{path}\": {error}")))?;
        let (sender, first) = oneshot::channel();
        let mut task = JoinSet::new();
        task.spawn(async move {
            // Ignore errors: the receiver is dropped only after the program has died.
            let _ = sender.send(accept(&listener).await);
            loop {
                refuse(accept(&listener).await, &path).await;
            }
        });
        Ok(Listener { first: Some(first), _task: task })
    }
}

/// Fails if another user has recreated the socket's directory.
fn check_private(socket: &Path) -> io::Result<()> {
    let directory = fs::symlink_metadata(socket.parent().unwrap_or(socket))?;
    if directory.is_dir() && directory.uid() == rustix::process::geteuid().as_raw() {
        Ok(())
    } else {
        Err(io::Error::other(
            "its directory has been replaced, and is no longer a directory that this user owns",
        ))
    }
}

/// Accepts the first connection, and refuses all later ones until it is dropped.
/// `Listener::default()` never yields a connection.
#[derive(Default)]
pub(super) struct Listener {
    first: Option<oneshot::Receiver<UnixStream>>,
    _task: JoinSet<()>,
}

impl Listener {
    /// Waits for the program's connection. Once it has been returned, further calls never complete.
    /// Cancel safe.
    pub(super) async fn connection(&mut self) -> UnixStream {
        if let Some(first) = &mut self.first {
            let connection = first.await;
            self.first = None;
            if let Ok(connection) = connection {
                return connection;
            }
        }
        pending().await
    }
}

async fn accept(listener: &UnixListener) -> UnixStream {
    loop {
        match listener.accept().await {
            Ok((connection, _)) => return connection,
            Err(error) => tracing::error!(%error, "cannot accept a connection"),
        }
        sleep(RETRY_DELAY).await;
    }
}

async fn refuse(mut connection: UnixStream, path: &str) {
    let error = format!(
        "{path} takes one connection for each run of the program, and the program has already \
         connected: use that connection instead of opening another"
    );
    let pid = connection.peer_cred().ok().and_then(|peer| peer.pid());
    tracing::error!(pid, error, "second connection refused");
    let line = format!("{}\n", serde_json::json!({ "type": "error", "message": error }));
    // This write does not block, because one line fits in the socket's buffer. Ignore errors, since
    // the peer may be gone already.
    let _ = connection.write_all(line.as_bytes()).await;
}
