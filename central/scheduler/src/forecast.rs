//! Forecasts demand from its daily and weekly pattern and from today's deviation from that pattern.
//!
//! Uses exponential smoothing with two seasons, after Taylor, "Short-term electricity demand forecasting using double
//! seasonal exponential smoothing" (2003). Some demand has little pattern, so a predicted change is scaled by how well
//! past predictions matched, fitted by least squares. Times are UTC. Rates may have any one unit.

use std::collections::BTreeMap;
use std::time::Duration;

use base::WallMs;
use serde::{Deserialize, Serialize};

use crate::conditions::round;

const STEP_MS: u64 = 600_000;
const DAY: u64 = 144;
const WEEK: u64 = 7 * DAY;

/// Smoothing weight of a new day in the daily pattern, and of a new week in the weekday offsets.
const LEARNING_RATE: f64 = 0.25;

/// The fraction of today's deviation from the pattern that persists into the next step.
const DEVIATION_DECAY: f64 = 0.95;

/// Horizon, in steps, at which [`DemandForecast::peak`] is checked against actual demand.
const HOUR: u64 = 6;

/// Demand forecast for one class in one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DemandForecast {
    daily: BTreeMap<u64, f64>,
    weekly: BTreeMap<u64, f64>,
    /// The last observed step, its rate, and its deviation from the pattern.
    last: Option<(u64, f64, f64)>,
    /// Safety margin that [`DemandForecast::peak`] adds, as a fraction.
    reserve: f64,
    /// Predictions made an hour ahead, by step: the peak, the rate at that time, and the predicted change.
    promised: BTreeMap<u64, (u32, f64, f64)>,
    /// Decaying sums over about three days: predicted times actual change, and predicted change squared.
    record: (f64, f64),
}

impl DemandForecast {
    /// Interval between observations.
    pub const STEP: Duration = Duration::from_millis(STEP_MS);

    /// Records the mean `rate` of the step that contains `at`. Steps may be missing; a repeated step is ignored.
    pub fn observe(&mut self, rate: u32, at: WallMs) {
        let step = at.as_millis() / STEP_MS;
        if self.last.is_some_and(|(last, ..)| last == step) {
            return;
        }
        if let Some((promised, then, predicted)) = self.promised.get(&step) {
            let decay = 1.0 - 1.0 / (3 * DAY) as f64;
            self.record.0 = self.record.0 * decay + predicted * (f64::from(rate) - then);
            self.record.1 = self.record.1 * decay + predicted * predicted;
            // Adjustments in the ratio 19 to 1 converge where one rate in twenty exceeds the predicted peak.
            self.reserve = (self.reserve + if rate > *promised { 0.019 } else { -0.001 }).clamp(0.0, 2.0);
        }
        let rate = f64::from(rate);
        let deviation = self.pattern(step).map_or(0.0, |usual| rate - usual);
        *self.daily.entry(step % DAY).or_insert(rate) += LEARNING_RATE * deviation;
        *self.weekly.entry(step % WEEK).or_default() += LEARNING_RATE * (1.0 - LEARNING_RATE) * deviation;
        self.last = Some((step, rate, deviation));
        self.promised.retain(|ahead, _| (step + 1..step + HOUR).contains(ahead));
        let peak = self.peak(at, Duration::from_millis(HOUR * STEP_MS));
        self.promised.insert(step + HOUR, (peak, rate, self.change(step + HOUR)));
    }

    /// The expected rate at the future time `at`. Until that time of day has been observed, this is the last observed
    /// rate.
    pub fn expected(&self, at: WallMs) -> u32 {
        round(self.mean(at.as_millis() / STEP_MS))
    }

    /// The rate to provision for from `at` over `span` (at most a week): the highest expected rate plus a margin,
    /// learned so that 95 % of rates an hour ahead stay below it. With a span longer than a model's load time, replicas
    /// start before the peak.
    pub fn peak(&self, at: WallMs, span: Duration) -> u32 {
        let first = at.as_millis() / STEP_MS;
        let steps = first..=(at.plus(span).as_millis() / STEP_MS).min(first + WEEK);
        round(steps.map(|step| self.mean(step)).fold(0.0, f64::max) * (1.0 + self.reserve))
    }

    /// Whether the time of day of `at` has been observed.
    pub fn has_pattern(&self, at: WallMs) -> bool {
        self.pattern(at.as_millis() / STEP_MS).is_some()
    }

    fn mean(&self, step: u64) -> f64 {
        let confidence =
            if self.record.1 > 0.0 { (self.record.0 / self.record.1).clamp(0.0, 1.0) } else { 1.0 };
        self.last.map_or(0.0, |(_, rate, _)| rate + confidence * self.change(step))
    }

    /// The change from the last observed rate that the pattern predicts for `step`.
    fn change(&self, step: u64) -> f64 {
        let Some((last, rate, deviation)) = self.last else { return 0.0 };
        let usual = self.pattern(step).filter(|_| step > last);
        usual.map_or(0.0, |usual| usual - rate + deviation * DEVIATION_DECAY.powf((step - last) as f64))
    }

    fn pattern(&self, step: u64) -> Option<f64> {
        Some(self.daily.get(&(step % DAY))? + self.weekly.get(&(step % WEEK)).unwrap_or(&0.0))
    }
}
