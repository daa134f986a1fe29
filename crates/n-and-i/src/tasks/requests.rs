//! The requests that wait for a load.
//!
//! A request may need several loads, because partitions that fail are loaded apart from the others.
//! So each request keeps the set of partitions that it still waits for. It is answered when that
//! set is empty, or when a load fails for one of them.
//!
//! A request comes from a `Reloader`, or from a new runner. Identical requests that arrive between
//! the starts of two loads are merged, and share one set. Otherwise each call of `reload` would
//! make its own copy of the set of owned partitions.

use std::collections::BTreeMap;

use futures_channel::oneshot;

use super::reloader::{LoadRequest, ReloadError};
use super::schedule::Batch;

/// The unanswered requests, the oldest first.
#[derive(Default)]
pub(super) struct Requests(Vec<WaitingRequest>);

struct WaitingRequest {
    /// The partitions that have not been loaded since the request.
    remaining: Batch,
    /// Whether the request is for a single partition, such as that of a key. It then fails if the
    /// worker does not own that partition.
    is_for_key: bool,
    /// One reply channel for each caller that waits for the answer. A new runner's request has
    /// none.
    replies: Vec<oneshot::Sender<Result<(), ReloadError>>>,
}

impl WaitingRequest {
    /// Creates a request for one partition, or for all `owned` partitions if that is `None`.
    fn new(partition: Option<i32>, owned: &Batch) -> Self {
        let remaining = match partition {
            Some(partition) => Batch::from([partition]),
            None => owned.clone(),
        };
        Self { remaining, is_for_key: partition.is_some(), replies: Vec::new() }
    }
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the partitions that each request waits for, from which the next load is chosen.
    pub(super) fn wanted(&self) -> Vec<&Batch> {
        self.0.iter().map(|waiting| &waiting.remaining).collect()
    }

    /// Adds requests, and stops waiting for partitions that the worker does not own.
    pub(super) fn update(&mut self, new: Vec<LoadRequest>, owned: &Batch) {
        // Merge the new requests with each other, but not with older ones. An older request no
        // longer waits for the partitions that were loaded since it arrived, whereas a new request
        // needs those partitions to be loaded again.
        let mut positions = BTreeMap::new();
        for LoadRequest { partition, reply } in new {
            let position = *positions.entry(partition).or_insert(self.0.len());
            if position == self.0.len() {
                self.0.push(WaitingRequest::new(partition, owned));
            }
            self.0[position].replies.extend(reply);
        }
        self.handle_lost(|partition| !owned.contains(partition));
    }

    /// Stops waiting for partitions that the worker has lost. A request for a single key fails if
    /// its partition is lost. A request for all partitions succeeds once the remaining partitions
    /// are loaded.
    pub(super) fn handle_lost(&mut self, is_lost: impl Fn(&i32) -> bool) {
        self.answer(|waiting| {
            waiting.remaining.retain(|partition| !is_lost(partition));
            if !waiting.remaining.is_empty() {
                None
            } else if waiting.is_for_key {
                Some(Err(ReloadError::NotOwned))
            } else {
                Some(Ok(()))
            }
        });
    }

    /// Stops waiting for partitions whose runners have applied a load. A request succeeds if it
    /// waits for no others.
    pub(super) fn handle_applied(&mut self, partitions: &Batch) {
        self.answer(|waiting| {
            waiting.remaining.retain(|partition| !partitions.contains(partition));
            if waiting.remaining.is_empty() { Some(Ok(())) } else { None }
        });
    }

    /// Records that the load of `partitions` has failed, and fails each request that waits for one
    /// of them. Requests are not retried, so each request causes at most one failed load.
    pub(super) fn handle_failure(&mut self, partitions: &Batch, error: &str) {
        self.answer(|waiting| {
            if waiting.remaining.is_disjoint(partitions) {
                return None;
            }
            Some(Err(ReloadError::Failed { error: error.to_owned() }))
        });
    }

    /// Answers and removes each request for which `decide` returns a result.
    fn answer(&mut self, decide: impl Fn(&mut WaitingRequest) -> Option<Result<(), ReloadError>>) {
        self.0.retain_mut(|waiting| {
            let Some(result) = decide(waiting) else { return true };
            for reply in waiting.replies.drain(..) {
                reply.send(result.clone()).ok();
            }
            false
        });
    }
}
