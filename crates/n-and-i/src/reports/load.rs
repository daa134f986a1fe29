//! The load that work records on a worker's partitions.
//!
//! Work may record load for every request, so recording takes no lock. Each partition has one
//! atomic sum, which the driver takes and resets when the core wants a sample.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use crate::config::Group;
use crate::log_target::TARGET;

/// An amount of work for [`record_load`](crate::Partition::record_load): an integer, a float, or a
/// [`Duration`], which counts in seconds.
pub trait Load {
    /// Returns the amount, in the unit that the whole group uses.
    fn amount(self) -> f64;

    /// Returns whether the amount is time spent.
    ///
    /// Load balancing takes a fall in any other load for a slowdown. That would be wrong for time,
    /// of which a faster worker also spends less.
    fn is_time(&self) -> bool {
        false
    }
}

macro_rules! numeric_loads {
    ($($number:ty)+) => {$(
        impl Load for $number {
            #[allow(clippy::cast_precision_loss, clippy::cast_lossless, reason = "a load is an estimate")]
            fn amount(self) -> f64 {
                self as f64
            }
        }
    )+};
}

numeric_loads!(u8 u16 u32 u64 u128 usize i8 i16 i32 i64 i128 isize f32);

impl Load for f64 {
    fn amount(self) -> f64 {
        self
    }
}

impl Load for Duration {
    fn amount(self) -> f64 {
        self.as_secs_f64()
    }

    fn is_time(&self) -> bool {
        true
    }
}

/// A worker's load counters. The default, for a worker that shares by count, records nothing.
#[derive(Clone, Default)]
pub(crate) struct Loads(Option<Arc<LoadCounters>>);

struct LoadCounters {
    group: Group,
    /// For each partition, the bits of an `f64`: no fixed point would suit every unit.
    sums: Box<[AtomicU64]>,
    /// Whether any load was a [`Duration`].
    is_time: AtomicBool,
    has_warned: AtomicBool,
}

impl Loads {
    pub(crate) fn new(group: &Group) -> Self {
        let sums = (0..group.partitions().unwrap_or(0)).map(|_| AtomicU64::new(0)).collect();
        let counters = LoadCounters {
            group: group.clone(),
            sums,
            is_time: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
        };
        Self(Some(Arc::new(counters)))
    }

    pub(crate) fn record(&self, partition: i32, load: impl Load) {
        let Some(counters) = &self.0 else { return };
        // Read before writing, so that threads do not contend for the flag on every call.
        if load.is_time() && !counters.is_time.load(Relaxed) {
            counters.is_time.store(true, Relaxed);
        }
        let load = load.amount();
        let is_valid = load.is_finite() && load >= 0.0;
        if is_valid && let Some(sum) = self.sum(partition) {
            let add = |bits| Some((f64::from_bits(bits) + load).min(f64::MAX).to_bits());
            sum.fetch_update(Relaxed, Relaxed, add).ok();
        } else if !counters.has_warned.swap(true, Relaxed) {
            tracing::warn!(target: TARGET, group = counters.group.name(), partition, load, "load ignored");
        }
    }

    /// Returns the loads above zero that were recorded since the previous call.
    pub(crate) fn take(&self) -> Vec<(u16, f64)> {
        let sums = (0..=u16::MAX).zip(self.0.iter().flat_map(|counters| &counters.sums));
        sums.filter(|(_, sum)| sum.load(Relaxed) != 0)
            .map(|(partition, sum)| (partition, f64::from_bits(sum.swap(0, Relaxed))))
            .collect()
    }

    /// Returns whether the work has recorded a [`Duration`].
    pub(crate) fn is_time(&self) -> bool {
        self.0.as_ref().is_some_and(|counters| counters.is_time.load(Relaxed))
    }

    fn sum(&self, partition: i32) -> Option<&AtomicU64> {
        self.0.as_ref()?.sums.get(usize::try_from(partition).ok()?)
    }
}
