//! The files that exist only while `exec` runs: the ready file, and the socket's directory.

use std::env;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::SocketAddr;
use std::path::{self, Path, PathBuf};

use crate::exec::{Exec, Group, Transport};

/// The environment variable with the socket's path. The worker and the program both inherit it.
pub(super) const SOCKET: &str = "N_AND_I_SOCKET";
/// The longest path that a Unix socket can have: the size of `sun_path`, minus the terminating NUL.
const SOCKET_PATH_BYTES: usize = if cfg!(target_os = "linux") { 107 } else { 103 };

/// A guard that removes the files when it is dropped. The supervisor and the worker each have one,
/// so that the files are removed even if one of the two processes is killed.
pub(super) struct Files {
    ready: Option<PathBuf>,
    pub(super) socket: Option<PathBuf>,
}

impl Files {
    /// Removes a stale ready file, and creates the socket's directory. The supervisor calls this.
    pub(super) fn prepare(exec: &Exec) -> io::Result<Self> {
        let ready = exec.readiness.file.clone();
        if let Some(path) = &ready {
            clear_ready_file(path).map_err(|error| {
                io::Error::other(format!(
                    "--ready-file is \"{}\" ({error}), must be a file in a writable directory",
                    path.display()
                ))
            })?;
        }
        let socket = if has_socket(exec) { Some(create_socket_directory()?) } else { None };
        Ok(Self { ready, socket })
    }

    /// Returns the files that the supervisor has prepared. The worker calls this.
    pub(super) fn inherit(exec: &Exec) -> Self {
        let socket = if has_socket(exec) { env::var_os(SOCKET).map(PathBuf::from) } else { None };
        Self { ready: exec.readiness.file.clone(), socket }
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        // Ignore errors: the supervisor and the worker both remove these files, so they may be gone
        // already.
        for file in self.ready.iter().chain(&self.socket) {
            let _ = fs::remove_file(file);
        }
        if let Some(directory) = self.socket.as_deref().and_then(Path::parent) {
            let _ = fs::remove_dir(directory);
        }
    }
}

fn has_socket(exec: &Exec) -> bool {
    matches!(exec.group, Group::Lines(_, Transport::Socket))
}

/// Removes the file, and checks that it can be created later.
fn clear_ready_file(path: &Path) -> io::Result<()> {
    let path = path::absolute(path)?;
    if path.as_os_str().as_encoded_bytes().ends_with(b"/") {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    match fs::symlink_metadata(&path) {
        Ok(found) if found.is_file() => fs::remove_file(&path)?,
        Ok(_) => return Err(io::Error::other("not a regular file")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    // Use a temporary file to check that the directory is writable. If the ready file itself were
    // created here, a readiness probe could see it and conclude that the worker is ready.
    tempfile::tempfile_in(path.parent().unwrap_or(&path)).map(drop)
}

/// Creates a directory that only this user can enter, and returns the path for a socket in it.
fn create_socket_directory() -> io::Result<PathBuf> {
    let parent = Some(env::temp_dir()).filter(|parent| !parent.as_os_str().is_empty());
    let parent = path::absolute(parent.unwrap_or_else(|| "/tmp".into()))?;
    let mut builder = tempfile::Builder::new();
    builder.prefix("n-and-i-").permissions(Permissions::from_mode(0o700));
    let directory = builder.tempdir_in(&parent).map_err(|error| {
        io::Error::other(format!(
            "cannot create the socket in \"{}\" ({}): set TMPDIR to a writable directory",
            parent.display(),
            error.kind()
        ))
    })?;
    let path = directory.path().join("socket");
    if SocketAddr::from_pathname(&path).is_err() {
        return Err(io::Error::other(format!(
            "socket path \"{}\" is {} bytes, must be at most {SOCKET_PATH_BYTES}: set TMPDIR to a shorter \
             directory, such as /tmp",
            path.display(),
            path.as_os_str().len()
        )));
    }
    // The directory must outlive this function. `Files` removes it when `exec` exits.
    let _ = directory.keep();
    Ok(path)
}
