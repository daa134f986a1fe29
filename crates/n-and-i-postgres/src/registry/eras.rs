//! Tells the answers that reveal data loss from those that repeat a known era.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use n_and_i::partitions::{Answer, Era, Request};

/// How many eras are remembered. A forgotten one costs only a needless check of the schema.
const CAPACITY: usize = 64;

/// The eras that the server has lately announced, to any group of this registry.
///
/// The request alone does not tell whether an announced era is new. After a long outage, a worker
/// names no era, whether or not the server still has its data.
#[derive(Default)]
pub(super) struct SeenEras(Mutex<VecDeque<Era>>);

impl SeenEras {
    /// Returns whether this answer is the first to announce an era that replaces the worker's.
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
