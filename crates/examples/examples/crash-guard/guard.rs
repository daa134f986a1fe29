//! Finds a task that keeps killing its process, and holds it back, which means that it refuses to
//! run the task. This file needs `serde_json` and `tracing`.
//!
//! If one task causes an abort, a stack overflow, a segfault or a failed allocation, it kills its
//! worker. The task then moves to another worker, and kills that one too.
//!
//! To find such a task, the guard keeps a task's key in a local file while the task is being
//! polled. If the next process finds a key in that file, the task was running when the previous
//! process died. One such death may be a coincidence, so the guard refuses to run a task only if it
//! was running in two deaths within the last hour. The task then fails with an ordinary error, so
//! the log and `n-and-i inspect` name it.
//!
//! # Requirements and cost
//!
//! - The guard needs Unix.
//! - Each worker needs a directory of its own, preferably in memory. The directory must survive a
//!   restart of the process. It must not survive a deployment, so that a task runs again as soon as
//!   you deploy a fix. In Kubernetes, use an `emptyDir` with `medium: Memory`.
//! - Each poll costs two small writes.
//! - Do not wrap blocking I/O in [`CrashGuard::call`]. If the process died, the guard would blame
//!   every task that was waiting for I/O at that moment.
//!
//! # Limits
//!
//! The guard is a heuristic.
//!
//! - Each worker has to die twice before it holds a task back. The count starts from zero in a new
//!   pod, and deaths that are more than an hour old no longer count.
//! - The guard does not help if many keys are bad at once, or if the crash happens on a thread that
//!   `call` has not marked. Nor does it help if one task leaks memory, and another task then hits
//!   the memory limit.
//! - It does not see a crash in a destructor that runs when a task is cancelled.
//! - It can hold back an innocent task that merely happened to be running when the process died.
//!   That can happen if the task uses the CPU nearly all the time, or if the process as a whole is
//!   short of memory. The group may then not recover by itself.
//! - It identifies a key by its `Debug` text, which must be the same in each process. A key whose
//!   text has 1,024 bytes or more is not guarded.

use std::collections::BTreeSet;
use std::ffi::CStr;
use std::fmt::Debug;
use std::fs::{self, File};
use std::future::poll_fn;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::UNIX_EPOCH;

/// A key is held back once it has been blamed for this many recent deaths.
const DEATH_LIMIT: usize = 2;
/// How long a death counts against a key.
const WINDOW_SECONDS: u64 = 3600;
/// The size of a slot in the file `running`.
const SLOT_BYTES: usize = 1024;

/// Records which tasks are running, and refuses those in which earlier processes died.
pub(crate) struct CrashGuard {
    /// A file with one slot for each running key. Each key is terminated by a zero byte, and a free
    /// slot starts with a zero byte. The file needs no `fsync`, because the kernel keeps the writes
    /// of a process that dies.
    running: File,
    /// The offsets of the slots in use. Several threads can mark keys at once.
    used_slots: Mutex<BTreeSet<u64>>,
    /// The Unix time at which each death was detected, and the key that was running.
    deaths: Vec<(u64, String)>,
}

impl CrashGuard {
    /// Opens the guard's files, and counts a death against each key that was running when the
    /// previous process ended. Call this once, at startup. It ignores damaged file content, and
    /// fails only if it cannot create the file `running`.
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let running_path = directory.join("running");
        let deaths_path = directory.join("deaths");

        let mut deaths = read_deaths(&deaths_path);
        deaths.retain(|(time, _)| is_recent(*time));
        for key in read_running_keys(&running_path) {
            tracing::warn!(%key, "the previous process died in this task");
            deaths.push((unix_time(), key));
        }

        // Empty the slots first, so that a crash between these writes cannot count a death twice.
        let running = File::create(running_path)?;
        if let Err(error) = write_deaths(&deaths_path, &deaths) {
            tracing::warn!(%error, "the crash guard cannot record deaths");
        }
        Ok(Self { running, used_slots: Mutex::default(), deaths })
    }

    /// Runs `work`, and marks `key` as running during each poll. If `key` is held back, returns an
    /// error without polling `work`.
    pub(crate) async fn run<T>(
        &self,
        key: impl Debug,
        work: impl Future<Output = T>,
    ) -> io::Result<T> {
        if self.is_held_back(&format!("{key:?}")) {
            return Err(io::Error::other("held back: the process keeps dying in this task"));
        }
        let mut work = pin!(work);
        let marked_work = poll_fn(|context| self.call(&key, || work.as_mut().poll(context)));
        Ok(marked_work.await)
    }

    /// Calls `work`, and marks `key` as running until it returns. Use this when a task computes
    /// something on another thread, and pass the same key as the task passed to [`Self::run`].
    /// Unlike `run`, this function never refuses a key.
    pub(crate) fn call<T>(&self, key: impl Debug, work: impl FnOnce() -> T) -> T {
        let slot = self.reserve_slot();
        slot.write(&format!("{key:?}\0"));
        work()
    }

    fn is_held_back(&self, key: &str) -> bool {
        let deaths = self.deaths.iter().filter(|(time, blamed)| blamed == key && is_recent(*time));
        deaths.count() >= DEATH_LIMIT
    }

    fn reserve_slot(&self) -> Slot<'_> {
        let mut used_slots = self.lock_slots();
        let mut offset = 0;
        while used_slots.contains(&offset) {
            offset += SLOT_BYTES as u64;
        }
        used_slots.insert(offset);
        Slot { guard: self, offset }
    }

    fn lock_slots(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.used_slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A reserved slot. Dropping it clears the key, so a panic that unwinds does not count as a death.
struct Slot<'a> {
    guard: &'a CrashGuard,
    offset: u64,
}

impl Slot<'_> {
    fn write(&self, text: &str) {
        if text.len() <= SLOT_BYTES {
            // If the disk is full, running unguarded is better than failing every task.
            _ = self.guard.running.write_all_at(text.as_bytes(), self.offset);
        }
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.write("\0");
        self.guard.lock_slots().remove(&self.offset);
    }
}

fn read_deaths(path: &Path) -> Vec<(u64, String)> {
    let json = fs::read(path).unwrap_or_default();
    serde_json::from_slice(&json).unwrap_or_default()
}

/// Replaces the file in one step, so that a full disk does not erase the earlier deaths.
fn write_deaths(path: &Path, deaths: &[(u64, String)]) -> io::Result<()> {
    let new_path = path.with_extension("new");
    if let Err(error) = fs::write(&new_path, serde_json::to_vec(deaths)?) {
        // The disk may be full. Remove the partial file, to leave the remaining space to `running`.
        _ = fs::remove_file(new_path);
        return Err(error);
    }
    fs::rename(new_path, path)
}

/// Returns each key once, even if it was running on several threads.
fn read_running_keys(path: &Path) -> BTreeSet<String> {
    let slots = fs::read(path).unwrap_or_default();
    slots.chunks(SLOT_BYTES).filter_map(parse_slot).collect()
}

/// Returns the slot's key, or `None` if the slot is free or damaged.
fn parse_slot(slot: &[u8]) -> Option<String> {
    let bytes = CStr::from_bytes_until_nul(slot).ok()?;
    let key = bytes.to_str().ok()?;
    if key.is_empty() { None } else { Some(key.to_owned()) }
}

/// Returns whether a death at this time still counts. If the clock has stepped back, a death can
/// lie far in the future. Such a death does not count.
fn is_recent(time: u64) -> bool {
    unix_time().abs_diff(time) < WINDOW_SECONDS
}

fn unix_time() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
