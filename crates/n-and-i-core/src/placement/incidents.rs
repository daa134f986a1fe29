//! The plan's memory of failing partitions and workers. Times are in microseconds on the registry's clock.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use super::fields::{list, put, worker};
use crate::worker_id::WorkerId;

#[derive(Clone, Debug, Default)]
pub(super) struct Incidents {
    pub(super) partitions: BTreeMap<u16, Incident>,
    /// The workers that have lost partitions because most of their work failed.
    pub(super) quarantines: BTreeMap<WorkerId, Backoff>,
}

/// A partition that fails, or has recently moved because it failed.
#[derive(Clone, Debug)]
pub(super) struct Incident {
    pub(super) backoff: Backoff,
    /// The workers that the partition has left.
    pub(super) tried: Vec<WorkerId>,
}

/// How often something has happened, and when it last did.
#[derive(Clone, Copy, Debug)]
pub(super) struct Backoff {
    pub(super) count: u8,
    pub(super) since: u64,
}

impl Backoff {
    pub(super) const fn repeat(&mut self, now: u64) {
        (self.count, self.since) = (self.count.saturating_add(1), now);
    }

    fn decode(count: &str, since: &str) -> Option<Self> {
        Some(Self { count: count.parse().ok()?, since: since.parse().ok()? })
    }
}

impl Incidents {
    pub(super) fn decode(text: &str) -> Self {
        Self {
            partitions: list(text, "incidents", |[partition, count, since, tried]| {
                let backoff = Backoff::decode(count, since)?;
                let tried = tried.split(',').filter_map(worker).collect();
                Some((partition.parse().ok()?, Incident { backoff, tried }))
            }),
            quarantines: list(text, "quarantines", |[id, count, since]| {
                worker(id).zip(Backoff::decode(count, since))
            }),
        }
    }

    pub(super) fn encode(&self, text: &mut String) {
        let incidents = self.partitions.iter().map(|(partition, Incident { backoff, tried })| {
            let tried: Vec<_> = tried.iter().map(ToString::to_string).collect();
            format!("{partition}:{}:{}:{}", backoff.count, backoff.since, tried.join(","))
        });
        put(text, "incidents", incidents);
        let quarantines = self.quarantines.iter();
        put(
            text,
            "quarantines",
            quarantines.map(|(id, it)| format!("{id}:{}:{}", it.count, it.since)),
        );
    }
}
