//! A running estimate of the baseline's 90th percentile, which turns a measured value into a good or bad result.

/// The share of the baseline's values that lie above the threshold.
const TAIL: f64 = 0.1;
/// A value above the threshold raises it by about this fraction.
const GAIN: f64 = 0.1;
/// The number of values whose maximum is the first estimate.
const WARM_UP: u32 = 10;

/// A quantile estimate by stochastic approximation, which follows the recent values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Threshold {
    level: f64,
    samples: u32,
}

impl Threshold {
    /// Whether `value` is above the threshold; `None` until there is one.
    pub(crate) fn is_exceeded_by(self, value: f64) -> Option<bool> {
        (self.samples >= WARM_UP).then_some(value > self.level)
    }

    /// Adds one of the baseline's values. Zero stands for a value that was not measured.
    pub(crate) fn add(&mut self, value: f64) {
        if value <= 0.0 {
            return;
        }
        self.level = match self.is_exceeded_by(value) {
            None => self.level.max(value),
            Some(true) => self.level * (1.0 + GAIN * (1.0 - TAIL)),
            Some(false) => self.level / (1.0 + GAIN * TAIL),
        };
        self.samples = self.samples.saturating_add(1);
    }
}
