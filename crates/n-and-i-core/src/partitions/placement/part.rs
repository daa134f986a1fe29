//! One worker's part of the plan.
//!
//! The body of the plan covers the whole group. Each worker's part is stored separately from it, so
//! that a worker reads only its own assignment, and only when that has changed.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use super::diagnostic::Cause;
use super::fields::{self, get, list, put};
use super::load::Load;
use super::report::Unit;
use crate::partitions::PartitionSet;

/// The partitions that the plan assigns to one worker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Part {
    pub(super) partitions: PartitionSet,
    /// The assigned partitions that are too heavy for any worker: each one alone exceeds 1.1 times
    /// the fair share of the worker with the highest weight. The owner reports them to operators,
    /// but takes no other action.
    pub(super) too_hot: PartitionSet,
    /// Whether the worker has slowed down: nearly all of its loads have fallen, and those of other
    /// workers have not. The worker only reports this to operators.
    pub(super) is_slow: bool,
    /// The *arriving* partitions, which the worker does not own yet, grouped by why they move. Only
    /// moves due to load or a failure are listed. Any other partition moves because a worker joined
    /// or left. The causes appear in logs and metrics.
    pub(super) causes: BTreeMap<Cause, PartitionSet>,
    /// What `loads` measures.
    pub(super) unit: Unit,
    /// The smoothed loads that the arriving partitions had on their previous owners. The worker
    /// continues its moving averages from these values.
    pub(super) loads: BTreeMap<u16, Load>,
}

impl Part {
    /// Creates a part that assigns `partitions`, and leaves all other fields empty. Tests use it to
    /// store a plan of their own.
    pub fn new(partitions: PartitionSet) -> Self {
        Self { partitions, ..Self::default() }
    }

    /// Returns the text to store.
    pub fn encode(&self) -> String {
        let mut text = format!("set={}", self.partitions);
        put(&mut text, "hot", Some(&self.too_hot).filter(|set| !set.is_empty()));
        put(&mut text, "slow", self.is_slow.then_some(1));
        let causes = self.causes.iter().map(|(cause, set)| format!("{}:{set}", cause.as_str()));
        put(&mut text, "causes", causes);
        self.unit.encode(&mut text);
        fields::put_loads(&mut text, &self.loads);
        text
    }

    /// Parses a stored part. Returns `None` if its set of partitions is missing or damaged, or
    /// contains a partition that is out of range for a group with `count` partitions. Other damaged
    /// fields are skipped.
    pub(super) fn decode(text: &str, count: u32) -> Option<Self> {
        let partitions: PartitionSet = get(text, "set")?.parse().ok()?;
        if partitions.last().is_some_and(|last| u32::from(last) >= count) {
            return None;
        }
        Some(Self {
            partitions,
            too_hot: get(text, "hot").and_then(|set| set.parse().ok()).unwrap_or_default(),
            is_slow: get(text, "slow").is_some(),
            causes: list(text, "causes", |[cause, set]| Cause::parse(cause).zip(set.parse().ok())),
            unit: Unit::decode(text),
            loads: fields::get_loads(text),
        })
    }
}
