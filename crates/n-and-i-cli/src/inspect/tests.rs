//! Findings in virtual time. Workers run on an in-memory store, from which the tests construct the
//! snapshots that Redis and PostgreSQL would give. The interval is five seconds.

mod addresses;
mod damage;
mod deployments;
mod failures;
mod observer;
mod placement;
mod stalls;
mod store;
mod takeover;

use crate::inspect::group::State;
use crate::inspect::report::{Member, Report};
use crate::inspect::text::Text;

impl Report {
    fn text(&self) -> String {
        Text { report: self, details: true }.to_string()
    }

    /// Returns how many partitions each worker owns, in the order of their names.
    fn counts(&self) -> Vec<usize> {
        self.workers.iter().map(Member::count).collect()
    }

    /// Asserts that the findings match exactly these substrings.
    #[track_caller]
    fn assert_problems(&self, expected: &[&str]) {
        assert_eq!(self.findings.len(), expected.len(), "{expected:?}: {}", self.text());
        for (finding, words) in self.findings.iter().zip(expected) {
            assert!(finding.problem.contains(words), "{words:?}: {}", self.text());
        }
    }

    #[track_caller]
    fn assert_shows(&self, words: &str) {
        assert!(self.text().contains(words), "{words:?}: {}", self.text());
    }

    #[track_caller]
    fn assert_healthy(&self, counts: &[usize]) {
        self.assert_problems(&[]);
        assert_eq!(self.state, Some(State::Settled), "{}", self.text());
        assert_eq!(self.counts(), counts, "{}", self.text());
    }
}
