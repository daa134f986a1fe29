//! Compares each member's loads with their baselines.
//!
//! A member has a slowdown if nearly all of its ratios are below those of another member. Only
//! quantiles of the ratios are compared, so the test needs no model of the noise. Noisier loads
//! need a deeper fall to count as a slowdown.

use alloc::vec;
use alloc::vec::Vec;

use crate::placement::planner::{self, Partition};

/// The fraction of a member's lowest ratios, and of its highest, that its trend leaves out.
const OUTLIERS: f64 = 0.2;
/// The least total weight of a member's samples with which a slowdown can begin. A partition with
/// at least the median baseline weighs one.
const SIGNIFICANT: f64 = 2.5;
/// The least total weight with which operators are told of a slowdown.
const CERTAIN: f64 = 3.5;
/// Lower ratios are raised to this value. A smoothed load decays towards zero after its work has
/// ended, so differences below it only tell how long ago that was.
const LOWEST_RATIO: f64 = 0.01;

/// The trend of each member, and the range of trends that is normal for the group.
pub(super) struct Trends {
    /// `None` for a member without any baseline.
    pub(super) members: Vec<Option<Trend>>,
    /// The highest `low` of any member with a significant trend, and at most one. Below that, a
    /// member has fallen behind the group. It is zero if no trend is significant, so that no member
    /// falls behind.
    pub(super) floor: f64,
    /// The lowest `high` of any member with a significant trend, and at least one. Above that, a
    /// member has risen beyond the group.
    pub(super) ceiling: f64,
    /// The ratio to which all members have fallen: the highest `high` of any significant trend, and
    /// at most one. Unlike `floor`, it stays at one if loads are merely noisy.
    pub(super) common_fall: f64,
    /// The ratio to which all members have risen: the lowest `low` of any significant trend, and at
    /// least one.
    pub(super) common_rise: f64,
}

/// The range that holds most of a member's ratios of load to baseline.
#[derive(Clone, Copy)]
pub(super) struct Trend {
    pub(super) low: f64,
    pub(super) high: f64,
    /// The median `steady` ratio of the samples that weigh more than one half.
    steady: f64,
    /// Whether the member has enough busy partitions to begin a slowdown.
    pub(super) is_significant: bool,
    /// Whether it has enough of them to tell an operator.
    pub(super) is_certain: bool,
}

/// One partition's ratio of load to baseline.
#[derive(Clone)]
struct Sample {
    ratio: f64,
    /// The ratio without the part of the load that bursts explain, and at most one.
    steady: f64,
    /// The baseline in relation to the median one, and at most one. So neither one hot partition
    /// nor many idle ones decide a member's trend.
    weight: f64,
}

impl Trends {
    /// Computes the trends of the workers whose index is below `members`. `baselines` has an entry
    /// for each partition, which is zero if it has no baseline yet.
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

    /// Returns the median `steady` ratio of the other members with a significant trend. Operators
    /// are told of a slowdown only if the member is far below it. The median is low if demand has
    /// fallen on most members, or comes in bursts, as with periodic jobs. Then a member's low loads
    /// are no news.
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

/// Returns the ratio at which the samples' weights add up to more than `skipped`.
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
