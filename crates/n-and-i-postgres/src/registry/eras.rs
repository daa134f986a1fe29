//! Detects that the server has lost its data.
//!
//! An *era* is one lifetime, or epoch, of a group's lease table, and the server starts a new one
//! after data loss. This module distinguishes an answer that announces a new era from one that
//! repeats an era that we have already seen.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use n_and_i::partitions::{Answer, Era, Request};

/// How many eras are remembered. Forgetting one is harmless: it only causes an unnecessary check of
/// the schema.
const CAPACITY: usize = 64;

/// The eras that the server has recently announced to any group that uses this registry.
///
/// Comparing an announced era with the one in the request is not enough to tell whether it is new.
/// After a long outage, a worker's request contains no era, whether or not the server still has its
/// data.
#[derive(Default)]
pub(super) struct SeenEras(Mutex<VecDeque<Era>>);

impl SeenEras {
    /// Returns whether this answer is the first sign of data loss. That is the case if it announces
    /// an era that we have not seen, to a worker that already had an era or has renewed before.
    pub(super) fn reveals_data_loss(&self, request: &Request, answer: &Answer) -> bool {
        let Answer::NewEra { era, .. } = answer else { return false };
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.contains(era) {
            return false;
        }
        if seen.len() == CAPACITY {
            seen.pop_front();
        }
        seen.push_back(*era);
        let has_renewed = request.elapsed.is_some_and(|(renewal, _)| renewal > 0);
        request.era.is_some() || has_renewed
    }
}
