//! The ledger's rules for whole leases, whose tasks may be divided in different ways.

use std::fmt;

use n_and_i::Instant;

use super::{OwnOverlap, Tasks, Tenure};

/// One worker's lease, as its consumer saw it.
#[derive(Clone, Debug)]
pub struct Span {
    /// The worker.
    pub worker: usize,
    /// What it owned.
    pub tasks: Tasks,
    /// The fencing token.
    pub token: i64,
    /// When the consumer was handed it.
    pub from: Instant,
    /// The lease's drain deadline, or the time at which the worker stopped if that is earlier.
    pub until: Instant,
}

impl Span {
    /// Panics if the spans have a [violation](Self::violation).
    pub(crate) fn check(spans: &[Self]) {
        if let Some(violation) = Self::violation(spans) {
            panic!("{violation}");
        }
    }

    /// Describes two spans with a task in common that break a rule of the ledger, if there are any.
    /// Spans of one worker may overlap, because its next lease may begin while it drains.
    pub fn violation(spans: &[Self]) -> Option<String> {
        for (position, a) in spans.iter().enumerate() {
            for b in &spans[position + 1..] {
                let (first, second) = if a.from <= b.from { (a, b) } else { (b, a) };
                if first.tasks.overlap(&second.tasks)
                    && let Some(rule) =
                        first.tenure().conflict(&second.tenure(), OwnOverlap::Allowed)
                {
                    return Some(format!("{rule}: {first} and {second}"));
                }
            }
        }
        None
    }

    fn tenure(&self) -> Tenure {
        let [from, until] = [self.from, self.until].map(Instant::as_nanos);
        Tenure { worker: self.worker, token: Some(self.token), from, until }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, until] = [self.from, self.until].map(|at| at.as_nanos() / 1_000_000);
        let Self { worker, tasks: Tasks { parts, of }, token, .. } = self;
        write!(f, "worker {worker} with {parts:?} of {of}, token {token}, {from} ms to {until} ms")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(worker: usize, (part, of): (i64, i64), token: i64, from: u64, until: u64) -> Span {
        let [from, until] = [from, until].map(Instant::from_nanos);
        Span { worker, tasks: Tasks { parts: vec![part], of }, token, from, until }
    }

    #[test]
    fn exclusive_spans_with_rising_tokens_pass_the_check() {
        Span::check(&[
            span(0, (0, 1), 1, 0, 15),
            span(1, (0, 1), 2, 15, 20),
            span(0, (0, 1), 3, 20, 30),
        ]);
        Span::check(&[span(0, (0, 1), 1, 0, 10), span(0, (0, 1), 1, 5, 20)]);
        Span::check(&[
            span(0, (0, 4), 1, 0, 10),
            span(1, (2, 4), 1, 0, 10),
            span(2, (3, 6), 1, 0, 10),
        ]);
    }

    #[test]
    #[should_panic(expected = "two owners")]
    fn an_overlap_is_found_in_any_order() {
        Span::check(&[span(1, (0, 1), 2, 9, 20), span(0, (0, 1), 1, 0, 10)]);
    }

    #[test]
    #[should_panic(expected = "two owners")]
    fn an_overlap_between_pairs_of_different_counts_is_found() {
        Span::check(&[span(0, (1, 4), 1, 0, 10), span(1, (3, 6), 2, 5, 20)]);
    }

    #[test]
    #[should_panic(expected = "tokens do not rise")]
    fn a_token_reused_by_the_next_owner_is_found() {
        Span::check(&[span(0, (0, 1), 2, 0, 10), span(1, (0, 1), 2, 15, 20)]);
    }
}
