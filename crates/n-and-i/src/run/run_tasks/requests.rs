//! The requests that wait for a load. A request may need several calls, because failing partitions load separately.

use futures_channel::oneshot;

use super::reloader::{ReloadError, Request};
use super::schedule::Batch;

/// The oldest request comes first.
#[derive(Default)]
pub(super) struct Requests(Vec<Waiting>);

struct Waiting {
    /// The partitions that have not been loaded since the request.
    remaining: Batch,
    /// The request names one partition, so it fails if the worker does not own that partition.
    is_for_key: bool,
    reply: Option<oneshot::Sender<Result<(), ReloadError>>>,
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the partitions that each request waits for.
    pub(super) fn wanted(&self) -> Vec<&Batch> {
        self.0.iter().map(|waiting| &waiting.remaining).collect()
    }

    /// Adds requests, and stops waiting for partitions that the worker does not own.
    pub(super) fn update(&mut self, new: Vec<Request>, owned: &Batch) {
        self.0.extend(new.into_iter().map(|Request { partition, reply }| Waiting {
            remaining: partition.map_or_else(|| owned.clone(), |it| Batch::from([it])),
            is_for_key: partition.is_some(),
            reply,
        }));
        self.handle_lost(|partition| !owned.contains(partition));
    }

    pub(super) fn handle_lost(&mut self, is_lost: impl Fn(&i32) -> bool) {
        self.answer(|waiting| {
            waiting.remaining.retain(|partition| !is_lost(partition));
            let result = if waiting.is_for_key { Err(ReloadError::NotOwned) } else { Ok(()) };
            waiting.remaining.is_empty().then_some(result)
        });
    }

    pub(super) fn handle_applied(&mut self, partitions: &Batch) {
        self.answer(|waiting| {
            waiting.remaining.retain(|partition| !partitions.contains(partition));
            waiting.remaining.is_empty().then_some(Ok(()))
        });
    }

    /// Fails each request that waits for one of the partitions. So a request causes at most one failed call.
    pub(super) fn handle_failure(&mut self, partitions: &Batch, error: &str) {
        self.answer(|waiting| {
            let has_failed = !waiting.remaining.is_disjoint(partitions);
            has_failed.then(|| Err(ReloadError::Failed { error: error.to_owned() }))
        });
    }

    /// Answers and removes each request for which `decide` returns a result.
    fn answer(&mut self, decide: impl Fn(&mut Waiting) -> Option<Result<(), ReloadError>>) {
        self.0.retain_mut(|waiting| {
            let Some(result) = decide(waiting) else { return true };
            if let Some(reply) = waiting.reply.take() {
                reply.send(result).ok();
            }
            false
        });
    }
}
