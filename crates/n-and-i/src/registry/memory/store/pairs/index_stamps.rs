//! Gives each index its own stamp, on a server that hides data loss.
//!
//! This models `scripts/pairs/register/index-stamps.lua`, which explains the rule.

use n_and_i_core::{Reply, Stamp};

use crate::registry::IdempotencyKey;

/// The stamps that were issued for the indices of the current and the previous interval.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct IndexStamps {
    issued: Vec<Issued>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Issued {
    counter: Stamp,
    index: u32,
    stamp: Stamp,
    /// The idempotency key of the worker that got this index. It is cleared when that worker
    /// registers in the next interval, which in Redis overwrites the worker's receipt.
    key: Option<IdempotencyKey>,
}

impl IndexStamps {
    /// Returns `reply` with the stamps of the worker's indices instead of the counters' stamps.
    /// Unless the request is a repeat, its index gets a new stamp that is derived from `random`.
    pub(super) fn restamp(
        &mut self,
        mut reply: Reply,
        random: Stamp,
        key: Option<IdempotencyKey>,
    ) -> Reply {
        let open = reply.stamp;
        let closed = reply.previous_stamp;
        self.issued.retain(|issued| issued.counter == open || Some(issued.counter) == closed);

        // Find the worker's index in the previous interval from its receipt. If it has no receipt
        // from that interval, guess that it had the same index as now.
        let mut previous_index = reply.index;
        let receipt = self.issued.iter_mut().find(|issued| key.is_some() && issued.key == key);
        if let Some(receipt) = receipt
            && Some(receipt.counter) == closed
        {
            previous_index = receipt.index;
            receipt.key = None;
        }
        reply.previous_stamp = closed.and_then(|closed| self.find(closed, previous_index));

        let index = reply.index;
        reply.stamp = self.find(open, index).unwrap_or_else(|| {
            // Replace the upper 32 bits with the count, so that two copies of one request cannot
            // give two indices the same stamp.
            let count = u128::from(index) + 1;
            let stamp = Stamp::from_u128((count << 96) | (random.as_u128() & (u128::MAX >> 32)));
            self.issued.push(Issued { counter: open, index, stamp, key });
            stamp
        });
        reply
    }

    fn find(&self, counter: Stamp, index: u32) -> Option<Stamp> {
        let is_wanted = |issued: &&Issued| issued.counter == counter && issued.index == index;
        self.issued.iter().find(is_wanted).map(|issued| issued.stamp)
    }
}
