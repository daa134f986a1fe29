//! A shortcut that shows most new claims to be free of conflicts, without comparing them with all
//! other claims.
//!
//! When the membership of a group with pairs changes, every worker gets a new claim. Comparing each
//! of them with all other claims would take quadratic time. Instead, the existing claims are
//! summarized by upper bounds on their deadlines and tokens. If a new claim starts after those
//! deadlines and has a greater token, it cannot conflict with any of them.
//!
//! The bounds must never be too low. They may be too high, which only costs a full comparison.

use std::collections::BTreeMap;

use super::Claim;
use crate::tasks::Tasks;

#[derive(Debug, Default)]
pub(super) struct Bounds {
    /// The bounds of all claims with the same `n`, by `n`.
    by_size: BTreeMap<u32, Bound>,
    /// The bounds of all claims with the same pair, by `n` and `i`.
    by_pair: BTreeMap<(u32, u32), Bound>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Bound {
    /// The latest end of a lease or of a drain window.
    busy_until: u64,
    /// The greatest token among the claims whose tokens are compared.
    token: Option<u64>,
    /// When the latest of those claims was granted.
    token_from: u64,
}

impl Bounds {
    /// Raises the bounds to cover a claim that is new, or whose deadlines have moved. Tokens that
    /// were granted before `tokens_from` are not compared, and `tokens_from` never falls.
    pub(super) fn cover(&mut self, claim: &Claim, tokens_from: u64) {
        let (n, i) = pair_of(claim);
        self.by_size.entry(n).or_default().cover(claim, tokens_from);
        self.by_pair.entry((n, i)).or_default().cover(claim, tokens_from);
    }

    /// Returns false if `new` certainly conflicts with no covered claim.
    pub(super) fn may_conflict(&self, new: &Claim, tokens_from: u64) -> bool {
        // Two pairs with the same `n` have tasks in common only if they are equal. But any pair
        // with a different `n` may have tasks in common with the new one.
        let (n, i) = pair_of(new);
        let same_pair = self.by_pair.get(&(n, i));
        let other_sizes = self.by_size.iter().filter(|(size, _)| **size != n);
        let mut bounds = other_sizes.map(|(_, bound)| bound).chain(same_pair);
        bounds.any(|bound| bound.may_conflict(new, tokens_from))
    }
}

/// Returns `n` and `i`. A claim on partitions counts as `0 of 1`, which covers all tasks.
fn pair_of(claim: &Claim) -> (u32, u32) {
    match claim.tasks {
        Tasks::Pair(pair) => (pair.n(), pair.i()),
        Tasks::Partitions(..) => (1, 0),
    }
}

impl Bound {
    fn cover(&mut self, claim: &Claim, tokens_from: u64) {
        self.busy_until = self.busy_until.max(claim.until).max(claim.drain_until);
        if claim.from >= tokens_from {
            self.token = self.compared_token(tokens_from).max(Some(claim.token()));
            self.token_from = self.token_from.max(claim.from);
        }
    }

    fn may_conflict(&self, new: &Claim, tokens_from: u64) -> bool {
        #[cfg(test)]
        crate::cost::count(&crate::cost::COMPARISONS);
        self.busy_until > new.from || self.compared_token(tokens_from) >= Some(new.token())
    }

    /// Returns the greatest token, or `None` if all covered claims were granted before
    /// `tokens_from`, and are therefore exempt from the comparison.
    fn compared_token(&self, tokens_from: u64) -> Option<u64> {
        if self.token_from >= tokens_from { self.token } else { None }
    }
}
