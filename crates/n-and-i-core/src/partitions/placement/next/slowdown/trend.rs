//! Compares each member's loads with their baselines.
//!
//! Each partition has a *ratio*: its current load divided by its baseline. A member is in a
//! slowdown if nearly all of its ratios are below those of another member. The test compares only
//! quantiles of the ratios, so it needs no model of the noise. The noisier the loads are, the
//! further they must fall to count as a slowdown.

use alloc::vec;
use alloc::vec::Vec;

use crate::partitions::placement::planner::{self, Partition};

/// The fraction of a member's samples that is discarded as outliers at each end, lowest and
/// highest, when its [`Trend`] is computed.
const OUTLIERS: f64 = 0.2;
/// How much evidence is needed for a slowdown to begin: the weights of the member's samples must
/// add up to at least this value. Each partition is one sample. It has a weight of one if its
/// baseline is at least the median baseline, and a lower weight otherwise.
const SIGNIFICANT: f64 = 2.5;
/// The minimum total weight that a member's samples must have for its slowdown to be reported to
/// operators.
const CERTAIN: f64 = 3.5;
/// The lower limit to which ratios of load to baseline are clamped. After a partition's work has
/// ended, its smoothed load decays towards zero, so differences below this value only reflect how
/// long ago the work ended.
const LOWEST_RATIO: f64 = 0.01;

/// The trend of each member, and the range of trends that is normal for the group.
pub(super) struct Trends {
    /// `None` for a member without any baseline.
    pub(super) members: Vec<Option<Trend>>,
    /// The reference for detecting slowdowns: a member whose ratios of load to baseline are below
    /// this value has lost more load than the rest of the group.
    ///
    /// It is the highest `low` of any [significant](Trend::is_significant) trend, capped at one. If
    /// no trend is significant, it is zero, so that no member is below it.
    pub(super) floor: f64,
    /// The counterpart of `floor` for rising loads: a member whose ratios of load to baseline are
    /// above this value has gained more load than the rest of the group. It is the lowest `high` of
    /// any significant trend, but at least one.
    pub(super) ceiling: f64,
    /// How far the loads of all members have fallen together, as a ratio of load to baseline. One
    /// means that there is no such fall.
    ///
    /// It is the highest `high` of any significant trend, capped at one. Unlike `floor`, it stays
    /// at one if the loads are merely noisy.
    pub(super) common_fall: f64,
    /// How far the loads of all members have risen together, as a ratio of load to baseline. It is
    /// the lowest `low` of any significant trend, but at least one.
    pub(super) common_rise: f64,
}

/// The range that holds most of a member's ratios of load to baseline.
#[derive(Clone, Copy)]
pub(super) struct Trend {
    pub(super) low: f64,
    pub(super) high: f64,
    /// The median of [`Sample::steady`] over the samples whose weight is above one half.
    steady: f64,
    /// Whether the member has enough busy partitions to begin a slowdown.
    pub(super) is_significant: bool,
    /// Whether the member has enough busy partitions for a slowdown to be reported to operators.
    pub(super) is_certain: bool,
}

/// One partition's ratio of load to baseline.
#[derive(Clone)]
struct Sample {
    ratio: f64,
    /// Like `ratio`, but without the part of the load that could be due to bursts, and capped at
    /// one.
    steady: f64,
    /// How much this sample counts: the partition's baseline divided by the median baseline, capped
    /// at one. This keeps a member's trend from being dominated either by one hot partition or by
    /// many idle ones.
    weight: f64,
}

impl Trends {
    /// Computes the trends of the first `members` workers. `baselines` has one entry for each
    /// partition, which is zero if the partition has no baseline yet.
    pub(super) fn new(members: usize, partitions: &[Partition], baselines: &[f32]) -> Self {
        let mut busy: Vec<_> = baselines.iter().copied().filter(|rate| *rate > 0.0).collect();
        busy.sort_unstable_by(f32::total_cmp);
        let typical = busy.get(busy.len() / 2).copied().unwrap_or(1.0);
        let mut samples: Vec<Vec<Sample>> = vec![Vec::new(); members];
        for (partition, &baseline) in partitions.iter().zip(baselines) {
            if baseline > 0.0
                && partition.load.is_known()
                && let Some(own) = partition.owner.and_then(|owner| samples.get_mut(owner))
            {
                let ratio = (partition.load.rate() / f64::from(baseline)).max(LOWEST_RATIO);
                let steady = (planner::lasting(partition.load) / f64::from(baseline)).min(1.0);
                own.push(Sample { ratio, steady, weight: f64::from(baseline / typical).min(1.0) });
            }
        }
        let members: Vec<_> = samples.into_iter().map(Trend::of).collect();
        let significant = || members.iter().flatten().filter(|trend| trend.is_significant);
        let floor = significant().map(|trend| trend.low).fold(0.0, f64::max).min(1.0);
        let ceiling = significant().map(|trend| trend.high).fold(f64::INFINITY, f64::min).max(1.0);
        let highest = significant().map(|trend| trend.high).reduce(f64::max).unwrap_or(1.0);
        let lowest = significant().map(|trend| trend.low).reduce(f64::min).unwrap_or(1.0);
        Self {
            members,
            floor,
            ceiling,
            common_fall: highest.min(1.0),
            common_rise: lowest.max(1.0),
        }
    }

    /// Returns the typical ratio of load to baseline among the members other than `member`: the
    /// median of `steady` over their significant trends.
    ///
    /// A slowdown is reported to operators only if the member is far below this value. The value is
    /// low if demand has fallen on most members, or if it comes in bursts, as with periodic jobs.
    /// In those cases, low loads on one member are not worth reporting.
    pub(super) fn typical_except(&self, member: usize) -> f64 {
        let others = self.members.iter().enumerate().filter(|(index, _)| *index != member);
        let significant =
            others.filter_map(|(_, trend)| trend.filter(|trend| trend.is_significant));
        median(significant.map(|trend| trend.steady).collect())
    }
}

impl Trend {
    /// Returns the trend of one member's samples, or `None` if there are none.
    fn of(mut samples: Vec<Sample>) -> Option<Self> {
        samples.sort_unstable_by(|a, b| a.ratio.total_cmp(&b.ratio));
        let total: f64 = samples.iter().map(|sample| sample.weight).sum();
        Some(Self {
            low: first_beyond(samples.iter(), OUTLIERS * total)?,
            high: first_beyond(samples.iter().rev(), OUTLIERS * total)?,
            steady: median(
                samples
                    .iter()
                    .filter(|sample| sample.weight > 0.5)
                    .map(|sample| sample.steady)
                    .collect(),
            ),
            is_significant: total >= SIGNIFICANT,
            is_certain: total >= CERTAIN,
        })
    }
}

/// Walks through the samples, adding up their weights, and returns the ratio of the first sample
/// that takes the sum above `skipped`.
fn first_beyond<'a>(mut samples: impl Iterator<Item = &'a Sample>, skipped: f64) -> Option<f64> {
    let mut sum = 0.0;
    let sample = samples.find(|sample| {
        sum += sample.weight;
        sum > skipped
    });
    sample.map(|sample| sample.ratio)
}

/// Returns the upper median, or zero without any values.
fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(0.0)
}
