//! The fields of a worker's note that planners read: its settings, loads and failures.
//!
//! A note must fit in 64 KiB however many partitions its worker owns. So it lists a bounded number
//! of loads, failures and error messages.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::num::NonZeroU32;
use core::time::Duration;

use super::fields::{self, get, list, put};
use super::load::Load;
use crate::partitions::PartitionSet;

/// The most failing partitions in a note.
pub(super) const MAX_FAILING: usize = 400;
/// How many of a note's failing partitions come with their error message.
const MAX_ERRORS: usize = 8;
/// How many bytes of an error message are kept.
const MAX_ERROR_LEN: usize = 160;

/// What a worker's loads measure.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Unit {
    /// The number of tasks. A group is balanced by this unit only as long as no member has recorded
    /// a load.
    #[default]
    Tasks,
    /// Whatever the application passes to `record_load`.
    Recorded,
}

impl Unit {
    /// Reads the field `unit` of a note or plan. Without the field, the unit is tasks.
    pub(super) fn decode(text: &str) -> Self {
        if get(text, "unit") == Some("recorded") { Self::Recorded } else { Self::Tasks }
    }

    /// Appends the field `unit`, unless the unit is tasks.
    pub(super) fn encode(self, text: &mut String) {
        put(text, "unit", (self == Self::Recorded).then_some("recorded"));
    }
}

/// A partition whose work has failed and not yet recovered.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Failing {
    /// The partition.
    pub partition: u16,
    /// The number of consecutive failures.
    pub count: u32,
    /// The beginning of the latest error message. A published note includes it for only the first
    /// eight failing partitions, and it is empty for the others.
    pub error: String,
    /// Whether `error` is that of a single task. This decides the order of a note's failures, and
    /// is not published itself.
    pub(crate) is_of_task: bool,
    /// Whether the failure affects only part of the partition, for example when most of its tasks
    /// are healthy. Such a failure does not cause the partition to move.
    pub is_partial: bool,
    /// Whether the work is currently running, either because it [has restarted
    /// successfully](super::Streak::is_running) or because the failure did not stop it. Moving the
    /// partition would interrupt that work, so it stays with its worker.
    pub is_running: bool,
    /// The time from the first failure to the third. It determines how long the work must run on
    /// another worker to count as recovered.
    ///
    /// A published note stores only one value for all of its failures, in whole seconds. That value
    /// is the median over the failures that are neither partial nor running.
    pub onset: Duration,
}

impl Failing {
    /// The maximum number of failing partitions that a worker publishes. This is public only so
    /// that `n-and-i inspect` can use it.
    #[doc(hidden)]
    pub const MAX_PUBLISHED: usize = MAX_FAILING;

    /// The number of consecutive failures after which a worker publishes the failure.
    pub const PERSISTENT: u32 = 3;

    /// Creates the record of a partition that has failed `count` times in a row. Keeps at most the
    /// first 160 bytes of `error`, and replaces control characters with spaces.
    pub fn new(partition: u16, count: u32, error: &str) -> Self {
        let kept = error
            .char_indices()
            .take_while(|(at, character)| at + character.len_utf8() <= MAX_ERROR_LEN);
        let error = kept
            .map(|(_, character)| if character.is_control() { ' ' } else { character })
            .collect();
        Self {
            partition,
            count,
            error,
            is_of_task: false,
            is_partial: false,
            is_running: false,
            onset: Duration::ZERO,
        }
    }

    /// Marks the failure as [partial](Self::is_partial).
    #[must_use]
    pub fn partial(self) -> Self {
        Self { is_partial: true, ..self }
    }

    /// Returns whether the failure is a reason to move the partition.
    pub(super) const fn is_acute(&self) -> bool {
        !self.is_partial && !self.is_running
    }

    /// Parses one item of the note's field `failing`. [`decode_failing`] adds `is_running` and
    /// `onset`.
    fn decode([partition, count, partial, error]: [&str; 4]) -> Option<Self> {
        let error = fields::unescape(error.as_bytes())?;
        let failing = Self::new(partition.parse().ok()?, count.parse().ok()?, &error);
        Some(Self { is_partial: partial == "1", ..failing })
    }

    /// Returns the item of the note's field `failing`, with the error message if `has_error`.
    fn encode(&self, has_error: bool) -> String {
        // The format marks running work as partial too, in addition to listing it in the field
        // `running`. `decode_failing` removes that mark again.
        let mut item = format!("{}:{}:{}:", self.partition, self.count, u8::from(!self.is_acute()));
        if has_error {
            fields::escape(&self.error, &mut item);
        }
        item
    }
}

/// What a worker tells planners about itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Report {
    /// The worker's relative capacity. It is present if and only if the worker has load balancing
    /// turned on, so it also tells planners that the worker follows plans.
    pub(super) weight: Option<NonZeroU32>,
    pub(super) max_partitions: Option<NonZeroU32>,
    /// The partitions that the plan assigns to the worker, as far as the worker knows. Planners use
    /// this to check that the worker follows the plan, and to rebuild the plan after data loss.
    pub(super) planned: Option<PartitionSet>,
    pub(super) unit: Unit,
    /// Whether the recorded loads are time spent. A fall may then mean that the worker has become
    /// faster, not slower.
    pub(super) is_time: bool,
    pub(super) loads: BTreeMap<u16, Load>,
    /// The mean load of the worker's other partitions, if it has more than `loads` may list.
    pub(super) rest: Option<Load>,
    pub(super) failing: Vec<Failing>,
}

impl Report {
    /// Parses a note. Skips unknown and damaged fields.
    pub(super) fn decode(text: &str) -> Self {
        Self {
            weight: get(text, "weight").and_then(|weight| weight.parse().ok()),
            max_partitions: get(text, "max").and_then(|max| max.parse().ok()),
            planned: get(text, "planned").and_then(|set| set.parse().ok()),
            unit: Unit::decode(text),
            is_time: get(text, "time").is_some(),
            loads: fields::get_loads(text),
            rest: get(text, "rest").and_then(fields::load),
            failing: decode_failing(text),
        }
    }

    /// Appends the fields to a note.
    pub(super) fn encode(&self, text: &mut String) {
        put(text, "weight", self.weight);
        put(text, "max", self.max_partitions);
        put(text, "planned", self.planned.as_ref());
        self.unit.encode(text);
        put(text, "time", self.is_time.then_some(1));
        fields::put_loads(text, &self.loads);
        put(text, "rest", self.rest.map(|load| format!("{:x}", load.to_bits())));
        let failing = self.failing.iter().enumerate();
        put(text, "failing", failing.map(|(index, failure)| failure.encode(index < MAX_ERRORS)));
        let whole = || self.failing.iter().filter(|failure| !failure.is_partial);
        let running: PartitionSet =
            whole().filter(|failure| failure.is_running).map(|failure| failure.partition).collect();
        put(text, "running", Some(running).filter(|set| !set.is_empty()));
        let acute = self.failing.iter().filter(|failure| failure.is_acute());
        let mut onsets: Vec<_> = acute.map(|failure| failure.onset.as_secs()).collect();
        onsets.sort_unstable();
        put(text, "onset", onsets.get(onsets.len() / 2).filter(|median| **median > 0));
    }
}

/// Parses the failures, and completes them from the fields `running` and `onset`.
fn decode_failing(text: &str) -> Vec<Failing> {
    let running: PartitionSet =
        get(text, "running").and_then(|set| set.parse().ok()).unwrap_or_default();
    let onset = Duration::from_secs(
        get(text, "onset").and_then(|seconds| seconds.parse().ok()).unwrap_or(0),
    );
    list(text, "failing", |words| {
        let failing = Failing::decode(words)?;
        let is_running = running.contains(failing.partition);
        Some(Failing {
            // `Failing::encode` marks running work as partial too. Take that mark off again.
            is_partial: failing.is_partial && !is_running,
            is_running,
            onset,
            ..failing
        })
    })
}
