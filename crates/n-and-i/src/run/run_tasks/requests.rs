//! The requests that wait for a load.
//!
//! A request may need several loads, because partitions that fail are loaded apart from the others.
//! So each request keeps the set of partitions that it still waits for. It is answered when that
//! set is empty, or when a load fails for one of them.
//!
//! A request comes from a `Reloader`, or from a new runner.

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
    /// Where the answer goes. `None` if nobody waits for it, as for a new runner's request.
    reply: Option<oneshot::Sender<Result<(), ReloadError>>>,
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
        for LoadRequest { partition, reply } in new {
            let remaining = match partition {
                Some(partition) => Batch::from([partition]),
                None => owned.clone(),
            };
            self.0.push(WaitingRequest { remaining, is_for_key: partition.is_some(), reply });
        }
        self.handle_lost(|partition| !owned.contains(partition));
    }

    /// Stops waiting for partitions that the worker has lost. A request for one key then fails. A
    /// request for all partitions does not: it succeeds once the rest are loaded.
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

    /// Fails each request that waits for one of the partitions, whose load has failed. Requests are
    /// not retried, so each causes at most one failed load.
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
            if let Some(reply) = waiting.reply.take() {
                reply.send(result).ok();
            }
            false
        });
    }
}
