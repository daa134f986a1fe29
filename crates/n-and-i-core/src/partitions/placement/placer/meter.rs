//! Turns a worker's samples into smoothed loads.
//!
//! Samples are summed over a period, and each sum then updates its partition's moving average.
//!
//! The average must survive when a partition moves. Otherwise the planner would forget that a
//! partition is hot every time it moved it. So the plan passes the average to the next owner in
//! that owner's part, and the owner's meter continues from that value.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use crate::partitions::PartitionSet;
use crate::partitions::placement::fields::MAX_LOADS;
use crate::partitions::placement::load::Load;
use crate::partitions::placement::part::Part;
use crate::partitions::placement::report::{Report, Unit};

/// Measures the loads of one worker's partitions.
#[derive(Clone, Debug, Default)]
pub(super) struct LoadMeter {
    unit: Unit,
    /// Whether the amounts are time spent. The meter only passes this on in its reports.
    pub(super) is_time: bool,
    owned: BTreeMap<u16, Gauge>,
    /// The initial loads for partitions that this worker does not own yet. A partition's moving
    /// average starts from this value when it arrives.
    awaited: BTreeMap<u16, (Unit, Load)>,
}

/// The measurement of one owned partition.
#[derive(Clone, Copy, Debug, Default)]
struct Gauge {
    load: Load,
    /// The amount recorded so far in the current period. `time` is the length of time that this
    /// amount covers.
    amount: f64,
    time: Duration,
    /// Whether the partition has counted as failing at any sample of the current period.
    has_failed: bool,
}

impl LoadMeter {
    /// Returns the smoothed load of each owned partition that has one.
    pub(super) fn loads(&self) -> impl Iterator<Item = (u16, Load)> {
        self.owned
            .iter()
            .map(|(partition, gauge)| (*partition, gauge.load))
            .filter(|(_, load)| load.is_known())
    }

    /// Saves the loads from the worker's part of the plan, to be used once the worker owns those
    /// partitions. Drops the saved loads of partitions that the part no longer lists.
    pub(super) fn inherit(&mut self, part: &Part) {
        self.awaited
            .extend(part.loads.iter().map(|(partition, load)| (*partition, (part.unit, *load))));
        self.awaited.retain(|partition, _| part.partitions.contains(*partition));
    }

    /// Adds a sample. `amounts` is the load that each partition has recorded during `time`, and any
    /// partition that it does not list is treated as no longer owned. `failing` contains the
    /// partitions whose work has failed and not yet recovered.
    pub(super) fn add(
        &mut self,
        unit: Unit,
        time: Duration,
        amounts: impl IntoIterator<Item = (u16, f64)>,
        failing: &PartitionSet,
    ) {
        let mut before = mem::take(&mut self.owned);
        // Loads in different units cannot be averaged, so start over.
        if self.unit != unit {
            self.unit = unit;
            before.clear();
        }
        for (partition, amount) in amounts {
            let gauge = match before.remove(&partition) {
                Some(gauge) => {
                    Gauge { amount: gauge.amount + amount, time: gauge.time + time, ..gauge }
                }
                // Discard the first sample of a newly owned partition. It is unknown how much time
                // that sample covers, and it includes the backlog that built up during the move.
                None => Gauge { load: self.awaited(partition), ..Gauge::default() },
            };
            let has_failed = gauge.has_failed || failing.contains(partition);
            self.owned.insert(partition, Gauge { has_failed, ..gauge });
        }
        // Save the loads of partitions that the worker no longer owns. If it lost them because its
        // lease expired, it gets the same partitions back, and there will be no new part of the
        // plan to supply their loads.
        self.awaited
            .extend(before.into_iter().map(|(partition, gauge)| (partition, (unit, gauge.load))));
    }

    /// Returns the load with which a partition starts on this worker. That is [`Load::UNKNOWN`] if
    /// no load was saved for the partition, or if the saved load is in a different unit.
    fn awaited(&self, partition: u16) -> Load {
        let entry = self.awaited.get(&partition).filter(|(unit, _)| *unit == self.unit);
        entry.map_or(Load::UNKNOWN, |(_, load)| *load)
    }

    /// Updates the averages with the period's samples. A partition that was measured for less than
    /// a quarter of the period keeps its samples for the next one.
    pub(super) fn end_period(&mut self, period: Duration) {
        for gauge in self.owned.values_mut().filter(|gauge| gauge.time >= period / 4) {
            let amount = mem::take(&mut gauge.amount);
            let time = mem::take(&mut gauge.time);
            let rate = amount / time.as_secs_f64();
            let has_failed = mem::take(&mut gauge.has_failed);
            // If the work failed during this period, let the sample raise the average, but not
            // lower it. Failing work records less load than it really has, so its worker would
            // otherwise look idle, and be given more work.
            if !has_failed || rate > gauge.load.rate() {
                gauge.load.observe(rate, time.div_duration_f64(period));
            }
        }
    }

    /// Returns the loads for the worker to publish: the heaviest [`MAX_LOADS`] individually, and
    /// the mean of the rest.
    ///
    /// `planned` is the set of partitions that the plan assigns to the worker. The report also
    /// covers those that the worker does not own yet, so that their loads are not forgotten if the
    /// plan is lost.
    pub(super) fn report(&self, planned: Option<PartitionSet>) -> Report {
        let is_missing = |partition: &u16| !self.owned.contains_key(partition);
        let missing = planned.iter().flat_map(PartitionSet::iter).filter(is_missing);
        let awaited = missing
            .map(|partition| (partition, self.awaited(partition)))
            .filter(|(_, load)| load.is_known());
        let mut loads: Vec<_> = self.loads().chain(awaited).collect();
        loads.sort_by(|(_, a), (_, b)| b.rate().total_cmp(&a.rate()));
        let rest = loads.split_off(loads.len().min(MAX_LOADS));
        let (sum, count) = rest
            .iter()
            .fold((0.0, 0.0), |(sum, count), (_, load)| (sum + load.rate(), count + 1.0));
        let rest = if rest.is_empty() { None } else { Some(Load::steady(sum / count)) };
        Report {
            planned,
            unit: self.unit,
            is_time: self.is_time,
            loads: loads.into_iter().collect(),
            rest,
            ..Report::default()
        }
    }
}
