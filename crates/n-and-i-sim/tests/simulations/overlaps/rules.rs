//! The broken rules that the search must catch.
//!
//! The store has no switches for them. A broken server edits the store's answers instead, and puts
//! back what one rule has taken out.

use n_and_i_core::{News, Place, Reply, WorkerId};

/// Which rules the workers and the server keep.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Rules {
    All,
    /// A broken rule 9, for groups without hand-offs. A worker waits after its first answer and
    /// after a step that it sees, but not after an answer that could hide a leap.
    WithoutLeapBound,
    /// A new counter gets the very stamp that the request proposes.
    WithoutTimeInStamps,
    /// All indices of an interval share one stamp, although the server hides data loss.
    WithoutIndexStamps,
    /// An interval makes pairs although its count differs from the one before.
    WithoutEqualCounts,
    /// A successor inherits the pairs and the lease too.
    WithWholePlaces,
    /// Workers get pairs although the open counter was evicted.
    WithPairsAfterEviction,
    /// Workers get pairs although a step back has opened their interval for the second time.
    WithPairsAfterReopening,
}

/// What a broken server remembers. A failover rolls it back together with the store.
#[derive(Clone, Default)]
pub(super) struct Journal {
    replies: Vec<Reply>,
    /// The places that no successor has taken yet.
    places: Vec<(WorkerId, Place)>,
}

impl Journal {
    /// Returns what a server with these rules answers instead of the store's `reply`.
    pub(super) fn edit_reply(&mut self, rules: Rules, reply: Reply) -> Reply {
        if rules == Rules::All {
            return reply;
        }
        let mut edited = reply;
        if rules == Rules::WithoutIndexStamps {
            let first_stamp = |interval| {
                self.replies.iter().find(|old| old.interval == interval).map(|old| old.stamp)
            };
            edited.stamp = first_stamp(reply.interval).unwrap_or(reply.stamp);
            edited.previous_stamp = reply.previous_stamp.and(first_stamp(reply.interval - 1));
        } else if let Some(position) = self.position_of(reply.interval - 1, reply.index) {
            let previous = self.replies[position];
            let ignores_doubt = match rules {
                Rules::WithoutEqualCounts => previous.replicas != reply.replicas,
                Rules::WithPairsAfterEviction => {
                    self.position_of(reply.interval, reply.index).is_some()
                }
                Rules::WithPairsAfterReopening => {
                    self.replies[..position].iter().any(|old| old.interval == reply.interval)
                }
                _ => false,
            };
            if ignores_doubt {
                edited.previous_stamp.get_or_insert(previous.stamp);
            }
        }
        self.replies.push(reply);
        edited
    }

    fn position_of(&self, interval: u64, index: u32) -> Option<usize> {
        self.replies.iter().rposition(|old| old.interval == interval && old.index == index)
    }

    pub(super) fn add_place(&mut self, worker: WorkerId, place: Place) {
        self.places.push((worker, place));
    }

    /// Changes the store's answer to a poll into that of a server with these rules.
    pub(super) fn edit_news(&mut self, rules: Rules, news: &mut News) {
        if rules != Rules::WithWholePlaces {
            return;
        }
        if let News::NoPlace { is_for_others, .. } | News::Announced { is_awaited: is_for_others } =
            news
        {
            *is_for_others = !self.places.is_empty();
        } else if let News::Place { worker, place } = news
            && let Some(position) = self.places.iter().position(|(leaver, _)| leaver == worker)
        {
            (_, *place) = self.places.remove(position);
        }
    }
}
