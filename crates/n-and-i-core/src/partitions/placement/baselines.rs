//! The partitions' long-term average loads (*baselines*), and the workers whose loads have fallen
//! below them.
//!
//! A slow worker records less load, so it looks idle and would be given more work. The only way to
//! tell a slow worker from an idle one is to compare each partition's load with its baseline. Any
//! worker may compute the next plan, so the baselines are stored in the plan. `next/slowdown.rs`
//! maintains them.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::fields::{get, list, put, worker};
use crate::worker_id::WorkerId;

/// The baselines and slowdowns of a group. Times are in microseconds on the registry's clock.
#[derive(Clone, Debug, Default)]
pub(super) struct Baselines {
    /// Each partition's average load over the last hours, or zero before its first load.
    pub(super) rates: Vec<f32>,
    /// When the baselines were first recorded. For the first few hours after this time, they
    /// average over a shorter span than usual.
    pub(super) started_at: u64,
    /// When the baselines were last updated from the current loads.
    pub(super) updated_at: u64,
    /// The workers that are slow at present.
    pub(super) slowdowns: BTreeMap<WorkerId, Slowdown>,
}

/// A period during which nearly all loads of one worker are below their baselines.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slowdown {
    /// When a planner first found the loads low.
    pub(super) since: u64,
    /// The latest time at which the loads were low.
    pub(super) seen_at: u64,
    /// Whether the loads have fallen far enough, and for long enough, to report the slowdown to
    /// operators.
    pub(super) is_reported: bool,
}

impl Baselines {
    /// Returns whether the worker has a slowdown that operators are told about.
    pub(super) fn is_slow(&self, worker: WorkerId) -> bool {
        self.slowdowns.get(&worker).is_some_and(|slowdown| slowdown.is_reported)
    }

    /// Reads the baselines from the text of a stored plan. Missing fields count as empty or zero.
    pub(super) fn decode(text: &str) -> Self {
        let time = |name| get(text, name).and_then(|at| at.parse().ok()).unwrap_or(0);
        Self {
            rates: list(text, "baselines", |[bits]| {
                let rate = u32::from_str_radix(bits, 16).map(f32::from_bits).ok();
                // An item's position in the list is its partition number, so skipping a damaged
                // item would shift all later ones. Replace it with zero, which means that there is
                // no baseline yet.
                Some(rate.filter(|rate| rate.is_normal() && *rate > 0.0).unwrap_or(0.0))
            }),
            started_at: time("baselines_since"),
            updated_at: time("baselines_at"),
            slowdowns: list(text, "slow", |[id, since, seen_at, reported]| {
                let since = since.parse().ok()?;
                let seen_at = seen_at.parse().ok()?;
                Some((worker(id)?, Slowdown { since, seen_at, is_reported: reported == "1" }))
            }),
        }
    }

    /// Appends the baselines to the text of a plan, unless there are none.
    pub(super) fn encode(&self, text: &mut String) {
        if self.rates.is_empty() {
            return;
        }
        put(text, "baselines", self.rates.iter().map(|rate| format!("{:x}", rate.to_bits())));
        put(text, "baselines_since", [self.started_at]);
        put(text, "baselines_at", [self.updated_at]);
        let slowdowns = self.slowdowns.iter();
        let items = slowdowns.map(|(id, slowdown)| {
            format!(
                "{id}:{}:{}:{}",
                slowdown.since,
                slowdown.seen_at,
                u8::from(slowdown.is_reported)
            )
        });
        put(text, "slow", items);
    }
}
