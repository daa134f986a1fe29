//! Findings: the problems that `inspect` reports, and that make it exit with code 1.

use serde::Serialize;

/// A problem and its remedy.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) problem: String,
    pub(super) remedy: String,
}

impl Finding {
    pub(super) fn new(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { problem: problem.into(), remedy: remedy.into() }
    }
}
