//! The demand to come, from its daily and weekly pattern and from how far today is off it (PLC-5).
//!
//! Exponential smoothing with two seasons, after Taylor, "Short-term electricity demand forecasting using double seasonal
//! exponential smoothing" (2003). Some demand has little pattern, so the change that the pattern foretells is believed only
//! as far as such changes came true, by least squares. Hours are UTC's. Rates have any one unit.

use std::collections::BTreeMap;
use std::time::Duration;

use base::WallMs;
use serde::{Deserialize, Serialize};

use crate::conditions::round;

const STEP_MS: u64 = 600_000;
const DAY: u64 = 144;
const WEEK: u64 = 7 * DAY;

/// Weight of a new day in the daily pattern, and of a new week in what weekdays add to that.
const LEARNING_RATE: f64 = 0.25;

/// The part of today's deviation from the pattern that lasts another step.
const DEVIATION_DECAY: f64 = 0.95;

/// How far ahead [`DemandForecast::peak`] is checked against what came, in steps.
const HOUR: u64 = 6;

/// The demand of one class in one region.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DemandForecast {
    daily: BTreeMap<u64, f64>,
    weekly: BTreeMap<u64, f64>,
    /// The last step observed, its rate, and how far that was off the pattern.
    last: Option<(u64, f64, f64)>,
    /// What [`DemandForecast::peak`] adds, as a share.
    reserve: f64,
    /// For the steps to come, from an hour before: the peak, the rate then, and the change foretold.
    promised: BTreeMap<u64, (u32, f64, f64)>,
    /// Over about three days: sums of foretold times true change, and of foretold change squared.
    record: (f64, f64),
}

impl DemandForecast {
    /// How often demand is observed.
    pub const STEP: Duration = Duration::from_millis(STEP_MS);

    /// Learns the mean `rate` of the step in which `at` lies. Steps may be missing; a repeated one is ignored.
    pub fn observe(&mut self, rate: u32, at: WallMs) {
        let step = at.as_millis() / STEP_MS;
        if self.last.is_some_and(|(last, ..)| last == step) {
            return;
        }
        if let Some((promised, then, predicted)) = self.promised.get(&step) {
            let decay = 1.0 - 1.0 / (3 * DAY) as f64;
            self.record.0 = self.record.0 * decay + predicted * (f64::from(rate) - then);
            self.record.1 = self.record.1 * decay + predicted * predicted;
            // Steps of 19 to 1 settle where one rate in twenty is above the promise.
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

    /// The rate expected `at` a time to come; the last one seen until that time of day was seen.
    #[must_use]
    pub fn expected(&self, at: WallMs) -> u32 {
        round(self.mean(at.as_millis() / STEP_MS))
    }

    /// The rate to provide for from `at` over `span`, a week at most: the highest expected, with a reserve that is learned
    /// so that 95 % of rates an hour ahead stay below. A span longer than a model takes to load starts it before the peak.
    #[must_use]
    pub fn peak(&self, at: WallMs, span: Duration) -> u32 {
        let first = at.as_millis() / STEP_MS;
        let steps = first..=(at.plus(span).as_millis() / STEP_MS).min(first + WEEK);
        round(steps.map(|step| self.mean(step)).fold(0.0, f64::max) * (1.0 + self.reserve))
    }

    fn mean(&self, step: u64) -> f64 {
        let confidence =
            if self.record.1 > 0.0 { (self.record.0 / self.record.1).clamp(0.0, 1.0) } else { 1.0 };
        self.last.map_or(0.0, |(_, rate, _)| rate + confidence * self.change(step))
    }

    /// From the last rate, as the pattern has it.
    fn change(&self, step: u64) -> f64 {
        let Some((last, rate, deviation)) = self.last else { return 0.0 };
        let usual = self.pattern(step).filter(|_| step > last);
        usual.map_or(0.0, |usual| usual - rate + deviation * DEVIATION_DECAY.powf((step - last) as f64))
    }

    fn pattern(&self, step: u64) -> Option<f64> {
        Some(self.daily.get(&(step % DAY))? + self.weekly.get(&(step % WEEK)).unwrap_or(&0.0))
    }
}
