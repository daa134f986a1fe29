//! A partition's smoothed load, with an estimate of its noise.

/// The rate of the exponential decay of a sample's weight, per planning period (the time between
/// two load reports). With this value, the weight halves every two periods.
const DECAY: f64 = core::f64::consts::LN_2 / 2.0;
/// Greater rates are clamped, so that rates and their errors fit an `f32`.
const MAX_RATE: f64 = 1e36;
/// Rates below this value are rounded to zero. Otherwise a decaying rate would get stuck as a
/// subnormal `f32`, and would then look like a steady load.
const MIN_RATE: f64 = 1e-36;
/// The total weight that the samples reach after four periods. Once an average has this much
/// history, the variance measured from its samples is trusted.
const MATURE_HISTORY: f64 = 0.75;

/// An exponentially weighted moving average of a partition's load, in any unit.
///
/// The application chooses the unit, so no fixed threshold can distinguish noise from real load.
/// Instead, the average keeps track of its own standard error. When a partition moves, both the
/// average and its error move with it to the next owner.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[doc(hidden)]
pub struct Load {
    rate: f32,
    /// The standard error of `rate`. The lowest byte of its bits is always zero, because `to_bits`
    /// stores `history` there.
    error: f32,
    /// The total weight of the samples so far, scaled so that 255 means one. It is used to correct
    /// the bias towards zero that an average of only a few samples would have.
    history: u8,
}

// No constructor admits a NaN, so every load equals itself.
impl Eq for Load {}

impl Load {
    /// The load of a partition that has no sample yet. The planner assumes that such a partition
    /// has the mean of the known loads.
    pub const UNKNOWN: Self = Self { rate: 0.0, error: 0.0, history: 0 };

    /// Returns a load that has always been `rate`, or [`Self::UNKNOWN`] if `rate` is negative or
    /// not finite.
    pub fn steady(rate: f64) -> Self {
        Self::new(rate, 0.0, u8::MAX)
    }

    /// Adds a sample: the mean `rate` over the last `periods` planning periods. Call it about once
    /// per period.
    ///
    /// Ignores a sample that covers no time, or has a value that is negative or not finite.
    pub fn observe(&mut self, rate: f64, periods: f64) {
        if !is_valid(rate) || !is_valid(periods) || periods < 1e-9 {
            return;
        }
        // The earlier samples keep the fraction `kept` of their weight, and the new sample gets the
        // weight `1 - kept`. `history` is the new total weight, and `gain` is the new sample's
        // share of that total. Dividing by the total makes the first sample count in full, instead
        // of being averaged with the initial zero.
        let kept = exp_of_negative(DECAY * periods);
        let history = 1.0 - kept * (1.0 - f64::from(self.history) / 255.0);
        let gain = ((1.0 - kept) / history).min(1.0);
        let surprise = rate.min(MAX_RATE) - self.rate();
        // Estimate the variance of the average from this sample. If samples are independent, that
        // variance is `gain / 2` times the mean of `surprise²`.
        let sampled = if self.is_known() { surprise * surprise * gain / 2.0 } else { 0.0 };
        // Blend this estimate with the previous variance, which gets the weight `memory`. That
        // weight is lower while there are few samples, because the true variance shrinks quickly at
        // first, which makes the earlier estimates too high.
        let memory = (1.0 - gain) * f64::from(self.history) / 255.0;
        let variance = memory * self.measured_variance() + (1.0 - memory) * sampled;
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "rounds up, and saturates"
        )]
        let history = (history * 255.0 + 1.0) as u8;
        *self = Self::new((self.rate() + gain * surprise).max(0.0), square_root(variance), history);
    }

    /// Returns the smoothed rate, in the unit of the samples. It is zero before the first sample.
    pub fn rate(self) -> f64 {
        f64::from(self.rate)
    }

    /// Returns whether there has been a sample.
    pub fn is_known(self) -> bool {
        self.history > 0
    }

    /// Encodes the load as an integer, without losing precision.
    ///
    /// The rate is in the highest bits, so encoded loads sort by rate. [`Self::UNKNOWN`] encodes to
    /// zero, and a load that has always been zero encodes to less than 256.
    pub fn to_bits(self) -> u64 {
        u64::from(self.rate.to_bits()) << 32
            | u64::from(self.error.to_bits())
            | u64::from(self.history)
    }

    /// Decodes [`Self::to_bits`]. Invalid bits give [`Self::UNKNOWN`].
    #[expect(clippy::cast_possible_truncation, reason = "selects the fields")]
    pub fn from_bits(bits: u64) -> Self {
        let rate = f32::from_bits((bits >> 32) as u32);
        let error = f32::from_bits(bits as u32 & !0xff);
        Self::new(rate.into(), error.into(), bits as u8)
    }

    /// Returns the standard error of the rate.
    pub(super) fn error(self) -> f64 {
        square_root(self.variance())
    }

    /// Returns the variance of the rate.
    ///
    /// The first few samples may happen to be similar, and a single burst would then look like a
    /// steady load. To prevent that, an average with little history gets an extra standard error of
    /// `√3 · doubt`, whose square is added to the measured variance. The extra error is about 80 %
    /// of the rate after one period, and fades to zero after four periods.
    pub(super) fn variance(self) -> f64 {
        let doubt = self.rate() * (MATURE_HISTORY - f64::from(self.history) / 255.0).max(0.0);
        self.measured_variance() + 3.0 * doubt * doubt
    }

    /// Returns the variance measured from the samples, without the extra that `variance` adds while
    /// there are few of them.
    fn measured_variance(self) -> f64 {
        f64::from(self.error) * f64::from(self.error)
    }

    /// Creates a load, rounding the values to what [`Self::to_bits`] can store. Returns
    /// [`Self::UNKNOWN`] if `rate` or `error` is invalid, or if `history` is zero, which means that
    /// there has been no sample.
    fn new(rate: f64, error: f64, history: u8) -> Self {
        if !is_valid(rate) || !is_valid(error) || history == 0 {
            return Self::UNKNOWN;
        }
        #[expect(clippy::cast_possible_truncation, reason = "seven digits are enough")]
        let narrow = |value: f64| if value < MIN_RATE { 0.0 } else { value.min(MAX_RATE) as f32 };
        let rate = narrow(rate);
        let error = narrow(error);
        Self { rate, error: f32::from_bits(error.to_bits() & !0xff), history }
    }
}

fn is_valid(value: f64) -> bool {
    value.is_finite() && value >= 0.0
}

/// Approximates `exp(-x)`, which `core` lacks, as one over the first four terms of the Taylor
/// series of `exp(x)`.
fn exp_of_negative(x: f64) -> f64 {
    1.0 / (1.0 + x * (1.0 + x / 2.0 * (1.0 + x / 3.0)))
}

/// Computes the square root, which `core` lacks, by three steps of Newton's method.
pub(super) fn square_root(value: f64) -> f64 {
    if value <= 0.0 {
        return 0.0;
    }
    // Averaging the bits with those of 1.0 halves the exponent, and so roughly gives the root.
    let guess = f64::from_bits(value.to_bits().midpoint(1.0_f64.to_bits()));
    (0..3).fold(guess, |root, _| root.midpoint(value / root))
}
