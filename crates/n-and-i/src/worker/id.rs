//! Random ids for workers.

use std::io;

use n_and_i_core::WorkerId;

/// Generates a worker id from the operating system's random numbers, for a worker that you drive
/// yourself.
///
/// Call this once for each [`Worker`](crate::partitions::Worker), because two workers with the same
/// id would own the same tasks. [`discover`](crate::discover) generates an id automatically.
///
/// ```
/// assert_ne!(n_and_i::random_worker_id()?, n_and_i::random_worker_id()?);
/// # Ok::<(), std::io::Error>(())
/// ```
///
/// # Errors
/// If the operating system offers no random numbers, as in a sandbox that forbids the call.
pub fn random_worker_id() -> io::Result<WorkerId> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    // Avoid zero, which is reserved for requests that do not come from a worker, such as a check of
    // the store.
    Ok(WorkerId::from_u128(u128::from_be_bytes(bytes).max(1)))
}
