//! The plan's body: all that one planner passes on to the next.
//!
//! Any worker may compute the next plan, so planners keep no state of their own. The body has a
//! checksum, and a damaged body counts as missing: the next planner rebuilds it from the *notes*
//! that the workers publish about themselves.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::baselines::Baselines;
use super::diagnostic::Cause;
use super::fields::{self, get, list, put, worker};
use super::incidents::Incidents;
use super::load::Load;
use super::report::Unit;
use crate::partitions::{PartitionSet, ViewVersion};
use crate::time::ServerTime;
use crate::worker_id::WorkerId;

/// A group with more members shares by count.
pub const MAX_WORKERS: u32 = 1_000;
/// A group with more partitions shares by count.
pub const MAX_PARTITIONS: u32 = 8_192;

pub(super) const fn is_too_large(members: u32, partitions: u32) -> bool {
    members > MAX_WORKERS || partitions > MAX_PARTITIONS
}

/// A change of a partition's planned owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Move {
    /// The partition.
    pub partition: u16,
    /// The previous owner, if there was one.
    pub from: Option<WorkerId>,
    /// The next owner.
    pub to: WorkerId,
    /// Why the partition moved.
    pub cause: Cause,
    /// When the move was planned.
    pub at: ServerTime,
}

impl Move {
    fn decode([partition, from, to, cause, at]: [&str; 5]) -> Option<Self> {
        Some(Self {
            partition: partition.parse().ok()?,
            from: worker(from),
            to: worker(to)?,
            cause: Cause::parse(cause)?,
            at: ServerTime::from_micros(at.parse().ok()?),
        })
    }

    fn encode(&self) -> String {
        let Self { partition, from, to, cause, at } = self;
        let from = from.map(|id| id.to_string()).unwrap_or_default();
        format!("{partition}:{from}:{to}:{}:{}", cause.as_str(), at.as_micros())
    }
}

/// The partitions of a member, or those reserved for a departed member's successor.
#[derive(Clone, Debug)]
pub(super) struct Share {
    pub(super) worker: WorkerId,
    pub(super) weight: u32,
    pub(super) partitions: PartitionSet,
}

/// The decoded body. Times are in microseconds on the registry's clock.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    /// Empty while the group shares by count.
    pub(super) shares: Vec<Share>,
    pub(super) unit: Unit,
    /// The latest loads, which outlive the note of a departed worker.
    pub(super) loads: BTreeMap<u16, Load>,
    /// Since when each of these members has lacked a note with a weight. By its weight, a member
    /// announces that it follows plans.
    pub(super) unannounced: BTreeMap<WorkerId, u64>,
    /// When planning was suspended because a member did not follow its part, the partitions that
    /// the plan assigns to it.
    pub(super) suspended_at: Option<u64>,
    pub(super) incidents: Incidents,
    pub(super) baselines: Baselines,
    /// The latest moves, newest first.
    pub(super) moves: Vec<Move>,
}

impl Plan {
    /// Parses a stored body. Returns `None` if the checksum does not match.
    pub(super) fn decode(stored: &str) -> Option<Self> {
        let (text, sum) = stored.rsplit_once("&sum=")?;
        if ViewVersion::of(text).to_string() != sum {
            return None;
        }
        Some(Self {
            shares: list(text, "shares", |[id, weight, set]| {
                let weight = weight.parse().ok()?;
                let partitions = set.parse().ok()?;
                Some(Share { worker: worker(id)?, weight, partitions })
            }),
            unit: Unit::decode(text),
            loads: fields::get_loads(text),
            unannounced: list(text, "unannounced", |[id, at]| worker(id).zip(at.parse().ok())),
            suspended_at: get(text, "suspended").and_then(|at| at.parse().ok()),
            incidents: Incidents::decode(text),
            baselines: Baselines::decode(text),
            moves: list(text, "moves", Move::decode),
        })
    }

    pub(super) fn encode(&self) -> String {
        let mut text = String::new();
        let share =
            |share: &Share| format!("{}:{}:{}", share.worker, share.weight, share.partitions);
        put(&mut text, "shares", self.shares.iter().map(share));
        self.unit.encode(&mut text);
        fields::put_loads(&mut text, &self.loads);
        put(&mut text, "unannounced", self.unannounced.iter().map(|(id, at)| format!("{id}:{at}")));
        put(&mut text, "suspended", self.suspended_at);
        self.incidents.encode(&mut text);
        self.baselines.encode(&mut text);
        put(&mut text, "moves", self.moves.iter().map(Move::encode));
        format!("{text}&sum={}", ViewVersion::of(&text))
    }
}
