//! Learned routing: a contextual bandit that replaces the inputs of a model's score with what was observed for calls of
//! the same kind.
//!
//! Latency and failures are observed per kind of call, and cost and ratings also per app. A model's quality starts at
//! its configured rating, moves toward the ratings of all apps, and then toward those of the calling app. It is drawn
//! around that estimate (Thompson sampling), so a model with few ratings is tried more often. Old observations decay.
//! Without observations the score is that of [`super::rank`].

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Mono, NanoUsd};
use wire::catalog::Learning;

use super::{LATENCY_TTL, ModelStats, ScoreInput, WaitOutcome};

/// The most pairs of context and model that are remembered. When they are reached, the older half is dropped.
const MAX_ARMS: usize = 65_536;
/// The configured quality counts as this many ratings.
const CONFIGURED_WEIGHT: f64 = 4.0;
/// The most that one app's ratings count for other apps, so that no app can steer them by sending many.
const MAX_APP_WEIGHT: f64 = 10.0;
/// The most that the estimate of all apps counts against an app's own ratings.
const MAX_SHARED_WEIGHT: f64 = 30.0;
/// The assumed standard deviation of one rating.
const RATING_DEVIATION: f64 = 0.3;
/// The range of a call's cost relative to the expected one. One extreme call must not decide the mean.
const COST_RATIOS: (f64, f64) = (0.01, 100.0);
/// Observations whose weight has decayed below this are ignored.
const MIN_WEIGHT: f64 = 0.05;

/// The context of a call, as hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LearningContext {
    /// The kind of call.
    pub kind: u64,
    /// The kind of call and its app.
    pub app: u64,
    /// The group's settings.
    pub settings: Learning,
}

/// An edge's observations by context and model. A model is identified by a hash of its name.
#[derive(Debug, Default)]
pub struct Learner {
    arms: BTreeMap<(u64, u32), Arm>,
}

/// The observations of one model in one context.
#[derive(Clone, Copy, Debug, Default)]
struct Arm {
    updated: Mono,
    stats: ModelStats,
    /// The time of the last attempt in `stats`.
    attempted: Option<Mono>,
    quality: Mean,
    /// Cost relative to the expected cost.
    cost: Mean,
    /// The weight that this app has in the quality of all apps.
    shared_weight: f64,
}

/// A weighted mean whose samples decay.
#[derive(Clone, Copy, Debug, Default)]
struct Mean {
    sum: f64,
    weight: f64,
}

impl Mean {
    fn plus(self, value: f64, weight: f64) -> Self {
        Self { sum: self.sum + value * weight, weight: self.weight + weight }
    }

    fn scaled(self, factor: f64) -> Self {
        Self { sum: self.sum * factor, weight: self.weight * factor }
    }

    fn value(self) -> Option<f64> {
        (self.weight >= MIN_WEIGHT).then(|| self.sum / self.weight)
    }
}

impl Arm {
    fn decayed(self, settings: Learning, now: Mono) -> Self {
        let half_life = Duration::from_secs(settings.half_life_s.max(1).into());
        let factor = (-now.since(self.updated).div_duration_f64(half_life)).exp2();
        Self {
            updated: now,
            quality: self.quality.scaled(factor),
            cost: self.cost.scaled(factor),
            shared_weight: self.shared_weight * factor,
            ..self
        }
    }

    /// Replaces latency and failures in `stats` with this arm's, if they are recent. Waiting attempts still count.
    fn replace_stats(&self, stats: &mut ModelStats, now: Mono) {
        if self.attempted.is_none_or(|at| now >= at + LATENCY_TTL) {
            return;
        }
        (stats.failures, stats.failures_updated) = (self.stats.failures, self.stats.failures_updated);
        for (all, own) in stats.latencies.iter_mut().zip(self.stats.latencies) {
            if own.known(now).is_some() {
                (all.average, all.sampled) = (own.average, own.sampled);
            }
        }
    }
}

impl Learner {
    /// Replaces the `inputs` of `models` with the estimates for a call in `context`.
    pub fn estimate(
        &self,
        context: &LearningContext,
        models: &[u32],
        inputs: &mut [ScoreInput],
        now: Mono,
        random: &mut impl FnMut() -> u64,
    ) {
        let arm =
            |key| self.arms.get(&key).map_or_else(Arm::default, |arm| arm.decayed(context.settings, now));
        let arms: Vec<_> =
            models.iter().map(|model| (arm((context.kind, *model)), arm((context.app, *model)))).collect();
        let is_rated = arms.iter().any(|(shared, _)| shared.quality.value().is_some());
        // A model that the app has not used is assumed to deviate from its expected cost as the others do.
        let ratios = arms.iter().filter_map(|(_, own)| own.cost.value());
        let usual_ratio = ratios.fold(Mean::default(), |mean, ratio| mean.plus(ratio, 1.0)).value();
        for (input, (shared, own)) in inputs.iter_mut().zip(&arms) {
            shared.replace_stats(&mut input.stats, now);
            if let Some(ratio) = own.cost.value().or(usual_ratio) {
                input.cost = input.cost.map(|cost| NanoUsd(round(cost.0 as f64 * ratio)));
            }
            if is_rated {
                input.rating.quality = draw_quality(input.rating.quality, shared, own, random());
            }
        }
    }

    /// Records how the wait of an attempt that started at `began` ended.
    pub fn record_attempt(
        &mut self,
        (context, model): (&LearningContext, u32),
        (stream, outcome): (bool, WaitOutcome),
        began: Mono,
        now: Mono,
    ) {
        let arm = self.arm(context.kind, model, context.settings, now);
        arm.stats.end(stream, outcome, began, now);
        arm.attempted = Some(now);
    }

    /// Records a response that failed after it had started.
    pub fn record_broken_response(&mut self, (context, model): (&LearningContext, u32), now: Mono) {
        self.arm(context.kind, model, context.settings, now).stats.record_broken_response(now);
    }

    /// Records the cost of a complete call, and the cost that its score assumed before learning.
    pub fn record_cost(
        &mut self,
        (context, model): (&LearningContext, u32),
        (cost, expected): (NanoUsd, NanoUsd),
        now: Mono,
    ) {
        let ratio = ((cost.0 as f64 + 1.0) / (expected.0 as f64 + 1.0)).clamp(COST_RATIOS.0, COST_RATIOS.1);
        let own = self.arm(context.app, model, context.settings, now);
        own.cost = own.cost.plus(ratio, 1.0);
    }

    /// Records a client's rating of a response, from 0 to 1.
    pub fn record_rating(&mut self, (context, model): (&LearningContext, u32), rating: f64, now: Mono) {
        let own = self.arm(context.app, model, context.settings, now);
        let weight = (MAX_APP_WEIGHT - own.shared_weight).clamp(0.0, 1.0);
        (own.quality, own.shared_weight) = (own.quality.plus(rating, 1.0), own.shared_weight + weight);
        let shared = self.arm(context.kind, model, context.settings, now);
        shared.quality = shared.quality.plus(rating, weight);
    }

    fn arm(&mut self, context: u64, model: u32, settings: Learning, now: Mono) -> &mut Arm {
        if self.arms.len() >= MAX_ARMS && !self.arms.contains_key(&(context, model)) {
            let mut ages: Vec<_> = self.arms.iter().map(|(key, arm)| (arm.updated, *key)).collect();
            let median = *ages.select_nth_unstable(MAX_ARMS / 2).1;
            self.arms.retain(|key, arm| (arm.updated, *key) >= median);
        }
        let arm = self.arms.entry((context, model)).or_default();
        *arm = arm.decayed(settings, now);
        arm
    }
}

/// Moves a random other model to the front of `ranked` in a share of calls, so that every model is observed.
pub fn explore<T>(ranked: &mut [T], settings: Learning, random: u64) {
    let other = (random / 100).checked_rem(ranked.len().saturating_sub(1) as u64);
    if random % 100 < u64::from(settings.explore_percent)
        && let Some(prefix) = other.and_then(|other| ranked.get_mut(..=usize::try_from(other).ok()? + 1))
    {
        prefix.rotate_right(1);
    }
}

/// A quality from 0 to 100, drawn around the estimate with the estimate's uncertainty.
fn draw_quality(configured: u8, shared: &Arm, own: &Arm, random: u64) -> u8 {
    let of_all = shared.quality.plus(f64::from(configured) / 100.0, CONFIGURED_WEIGHT);
    let of_app = own.quality.plus(of_all.sum / of_all.weight, of_all.weight.min(MAX_SHARED_WEIGHT));
    let deviation = RATING_DEVIATION / (of_all.weight + own.quality.weight).sqrt();
    // The sum of eight uniform bytes is nearly normal, with mean 1,020 and standard deviation 209.
    let normal = (random.to_le_bytes().into_iter().map(f64::from).sum::<f64>() - 1_020.0) / 209.0;
    let quality = (of_app.sum / of_app.weight + deviation * normal).clamp(0.0, 1.0);
    u8::try_from(round(100.0 * quality)).unwrap_or(100)
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn round(value: f64) -> u64 {
    value.round() as u64
}

#[cfg(test)]
mod study;
#[cfg(test)]
mod tests;
