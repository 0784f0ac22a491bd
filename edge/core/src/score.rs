//! Orders the models of a scored group for one call.
//!
//! Each term ranges from 0 to 1 (best), and the score is their weighted mean. The first model is chosen at random among
//! those within [`SCORE_MARGIN`] of the best, so that edges with the same data do not all pick the same model. The
//! others follow by score. An edge learns latency and health from its own attempts, and these decay, so that an avoided
//! model is eventually tried again.

use std::collections::BTreeMap;
pub mod learned;

use std::time::Duration;

use base::{Mono, NanoUsd, Tokens};
use wire::catalog::{ModelRating, ScoreTerm, ScoreWeights};

/// Distance below the best score at which a model's chance of being first reaches zero.
const SCORE_MARGIN: f64 = 0.1;
/// Seconds added to every latency before comparison, so that small differences are ignored.
const LATENCY_OFFSET_S: f64 = 0.05;
/// Weight of one attempt in the moving averages.
const EWMA_WEIGHT: f64 = 0.2;
/// A sample counts as at most this multiple of the average, because it may have had a long input.
const MAX_SAMPLE_RATIO: f64 = 2.0;
/// The latency of a non-streaming response is normalized to this output length, assuming that the first token takes as
/// long as [`FIRST_TOKEN`] later ones.
pub const REFERENCE_OUTPUT: Tokens = Tokens(200);
const FIRST_TOKEN: f64 = 50.0;
/// After this long without an attempt, a model's latency is unknown and counts as the best, until an attempt is in
/// flight.
const LATENCY_TTL: Duration = Duration::from_secs(30);
/// Half-life of the failure rate, in seconds.
const FAILURE_HALF_LIFE_S: f64 = 10.0;

/// The latency and failure statistics of one model at this edge.
#[derive(Clone, Copy, Debug, Default)]
pub struct ModelStats {
    /// Non-streaming and streaming, because their times to first byte are not comparable.
    latencies: [LatencyStats; 2],
    failures: f64,
    failures_updated: Mono,
}

/// A model's time to first byte and its waiting attempts, tracked separately for streaming and non-streaming calls.
#[derive(Clone, Copy, Debug, Default)]
struct LatencyStats {
    /// Moving average of the time to first byte, in seconds.
    average: Option<f64>,
    sampled: Mono,
    waiting: u32,
    /// Since when attempts have been waiting without any ending. Ignored for non-streaming responses, which may be
    /// long.
    stalled_since: Mono,
}

/// How an attempt's wait for the first byte ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitOutcome {
    /// The response started. Holds the output tokens of a non-streaming response, if known.
    Responded(Option<Tokens>),
    /// The model failed.
    Failed,
    /// The request was at fault or the client disconnected, so the model's health is unaffected.
    Neutral,
}

/// The inputs for scoring one model.
#[derive(Clone, Copy, Debug, Default)]
pub struct ScoreInput {
    /// The configured quality and weight.
    pub rating: ModelRating,
    /// The statistics observed at this edge.
    pub stats: ModelStats,
    /// The call's expected cost; `None` is unknown and scores worst.
    pub cost: Option<NanoUsd>,
    /// Whether this model served the previous call of the conversation.
    pub is_warm: bool,
}

impl ModelStats {
    /// Records the start of an attempt. Must be followed by one [`ModelStats::end`].
    pub fn begin(&mut self, stream: bool, now: Mono) {
        let latency_stats = self.latency_stats_mut(stream);
        if latency_stats.waiting == 0 {
            latency_stats.stalled_since = now;
        }
        latency_stats.waiting = latency_stats.waiting.saturating_add(1);
    }

    /// Records the end of the wait of an attempt that started at `began`.
    pub fn end(&mut self, stream: bool, outcome: WaitOutcome, began: Mono, now: Mono) {
        if outcome != WaitOutcome::Neutral {
            self.record_health(outcome == WaitOutcome::Failed, now);
        }
        let latency_stats = self.latency_stats_mut(stream);
        let waited = now.since(began).as_secs_f64();
        (latency_stats.waiting, latency_stats.stalled_since) = (latency_stats.waiting.saturating_sub(1), now);
        let sample = match outcome {
            WaitOutcome::Responded(Some(Tokens(output))) if !stream && output > 0 => {
                waited * (REFERENCE_OUTPUT.0 as f64 + FIRST_TOKEN) / (output as f64 + FIRST_TOKEN)
            }
            WaitOutcome::Responded(_) => waited,
            // A fast failure must not lower the latency.
            WaitOutcome::Failed | WaitOutcome::Neutral
                if stream && waited > latency_stats.average.unwrap_or(1.0) =>
            {
                waited
            }
            WaitOutcome::Failed | WaitOutcome::Neutral => return,
        };
        let average =
            latency_stats.average.filter(|_| began < latency_stats.sampled + LATENCY_TTL).unwrap_or(sample);
        let sample = sample.min(average * MAX_SAMPLE_RATIO + LATENCY_OFFSET_S);
        (latency_stats.average, latency_stats.sampled) =
            (Some(average + (sample - average) * EWMA_WEIGHT), now);
    }

    /// Records a response that failed after it had started.
    pub fn record_broken_response(&mut self, now: Mono) {
        self.record_health(true, now);
    }

    /// The recent latency; `None` if it has expired or was never measured, unless a stream is waiting.
    pub fn expected_latency(&self, stream: bool, now: Mono) -> Option<Duration> {
        let of_kind = self.latency_stats(stream);
        let is_known = of_kind.known(now).is_some() || (stream && of_kind.waiting > 0);
        is_known.then(|| Duration::try_from_secs_f64(self.latency(stream, 0.0, now)).unwrap_or(Duration::MAX))
    }

    /// Whether the failure rate is above that of one failed attempt. It decays within seconds.
    pub fn is_failing(&self, now: Mono) -> bool {
        self.failures(now) > 1.5 * EWMA_WEIGHT
    }

    /// Whether the statistics have fully decayed and can be dropped.
    pub fn is_expired(&self, now: Mono) -> bool {
        self.waiting() == 0
            && self
                .latencies
                .iter()
                .all(|latency_stats| now >= latency_stats.stalled_since + 10 * LATENCY_TTL)
    }

    fn record_health(&mut self, has_failed: bool, now: Mono) {
        let failures = self.failures(now);
        (self.failures, self.failures_updated) =
            (failures + (f64::from(has_failed) - failures) * EWMA_WEIGHT, now);
    }

    /// The latency of a stalled stream grows while it waits, long before it times out.
    fn latency(&self, stream: bool, unknown: f64, now: Mono) -> f64 {
        let latency_stats = self.latency_stats(stream);
        let stalled_since = if stream && latency_stats.waiting > 0 {
            now.since(latency_stats.stalled_since).as_secs_f64()
        } else {
            0.0
        };
        latency_stats.known(now).unwrap_or(unknown).max(stalled_since)
    }

    fn failures(&self, now: Mono) -> f64 {
        self.failures * (-now.since(self.failures_updated).as_secs_f64() / FAILURE_HALF_LIFE_S).exp2()
    }

    fn waiting(&self) -> u32 {
        self.latencies.iter().fold(0, |sum, latency_stats| sum.saturating_add(latency_stats.waiting))
    }

    const fn latency_stats(&self, stream: bool) -> &LatencyStats {
        if stream { &self.latencies[1] } else { &self.latencies[0] }
    }

    const fn latency_stats_mut(&mut self, stream: bool) -> &mut LatencyStats {
        if stream { &mut self.latencies[1] } else { &mut self.latencies[0] }
    }
}

impl LatencyStats {
    fn known(&self, now: Mono) -> Option<f64> {
        self.average.filter(|_| self.waiting > 0 || now < self.sampled + LATENCY_TTL)
    }
}

/// Returns the indexes of `candidates` in the order in which to try them.
pub fn rank(
    candidates: &[ScoreInput],
    emphasis: &ScoreWeights,
    stream: bool,
    now: Mono,
    random: u32,
) -> Vec<usize> {
    let mut scored: Vec<_> =
        scores(candidates, emphasis, stream, now).zip(candidates.iter().enumerate()).collect();
    scored.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    let best = scored.first().map_or(0.0, |(score, _)| *score);
    let chances = || {
        scored
            .iter()
            .map(|(score, (_, one))| f64::from(one.rating.weight) * (SCORE_MARGIN - (best - score)).max(0.0))
    };
    let mut left = chances().sum::<f64>() * f64::from(random) / (f64::from(u32::MAX) + 1.0);
    let first = chances().position(|chance| {
        left -= chance;
        left < 0.0
    });
    // Weights divide conversations, so one stays with its model while that is among the best.
    let warm = scored.iter().position(|(score, (_, one))| one.is_warm && best - score < SCORE_MARGIN);
    if let Some(prefix) = warm.or(first).and_then(|first| scored.get_mut(..=first)) {
        prefix.rotate_right(1);
    }
    scored.into_iter().map(|(_, (position, _))| position).collect()
}

/// Each candidate's score and its terms that have a weight, rounded to three decimals.
pub fn explain(
    candidates: &[ScoreInput],
    emphasis: &ScoreWeights,
    stream: bool,
    now: Mono,
) -> Vec<(f64, BTreeMap<String, f64>)> {
    let rounded = |value: f64| (value * 1_000.0).round() / 1_000.0;
    let mut reports: Vec<_> =
        scores(candidates, emphasis, stream, now).map(|score| (rounded(score), BTreeMap::new())).collect();
    for (term, _) in emphasis.iter().filter(|(_, weight)| **weight > 0) {
        let alone = ScoreWeights::from([(*term, 1)]);
        for ((_, terms), value) in reports.iter_mut().zip(scores(candidates, &alone, stream, now)) {
            terms.insert(term.as_str().to_owned(), rounded(value));
        }
    }
    reports
}

fn scores(
    candidates: &[ScoreInput],
    emphasis: &ScoreWeights,
    stream: bool,
    now: Mono,
) -> impl Iterator<Item = f64> {
    let unknown = candidates
        .iter()
        .filter_map(|one| one.stats.latency_stats(stream).known(now))
        .reduce(f64::min)
        .unwrap_or(0.0);
    let quickest =
        candidates.iter().map(|one| one.stats.latency(stream, unknown, now)).fold(f64::MAX, f64::min);
    let cheapest = candidates.iter().filter_map(|one| one.cost).min().unwrap_or_default();
    let idlest = candidates.iter().map(|one| one.stats.waiting()).min().unwrap_or(0);
    let term = move |one: &ScoreInput, term| match term {
        ScoreTerm::Quality => f64::from(one.rating.quality) / 100.0,
        ScoreTerm::Latency => {
            (quickest + LATENCY_OFFSET_S) / (one.stats.latency(stream, unknown, now) + LATENCY_OFFSET_S)
        }
        ScoreTerm::Cost => one.cost.map_or(0.0, |cost| (cheapest.0 as f64 + 1.0) / (cost.0 as f64 + 1.0)),
        ScoreTerm::Health => 1.0 - one.stats.failures(now),
        ScoreTerm::Affinity => f64::from(one.is_warm),
        ScoreTerm::Queue => (f64::from(idlest) + 1.0) / (f64::from(one.stats.waiting()) + 1.0),
    };
    let whole = emphasis.values().copied().map(f64::from).sum::<f64>().max(1.0);
    candidates.iter().map(move |one| {
        emphasis.iter().map(|(which, weight)| f64::from(*weight) * term(one, *which)).sum::<f64>() / whole
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// REQ RTE-6
    #[test]
    fn each_term_alone_turns_the_choice() {
        let plain = ScoreInput {
            cost: Some(NanoUsd(1_000)),
            stats: tried(WaitOutcome::Responded(None), 500),
            ..ScoreInput::default()
        };
        let mut busy = plain;
        let rating = ModelRating { quality: 90, weight: 1 };
        busy.stats.begin(false, at(1_000));
        for (term, pair) in [
            (ScoreTerm::Quality, [plain, ScoreInput { rating, ..plain }]),
            (
                ScoreTerm::Latency,
                [plain, ScoreInput { stats: tried(WaitOutcome::Responded(None), 100), ..plain }],
            ),
            (ScoreTerm::Cost, [plain, ScoreInput { cost: Some(NanoUsd(500)), ..plain }]),
            (ScoreTerm::Cost, [ScoreInput { cost: None, ..plain }, plain]),
            (ScoreTerm::Health, [ScoreInput { stats: tried(WaitOutcome::Failed, 500), ..plain }, plain]),
            (ScoreTerm::Affinity, [plain, ScoreInput { is_warm: true, ..plain }]),
            (ScoreTerm::Queue, [busy, plain]),
        ] {
            assert_eq!(first_in_percent(&pair, term, 1_000), 0, "{term:?}");
        }
    }

    #[test]
    fn equals_share_by_weight_and_the_nearly_as_good_get_less() {
        let rated =
            |quality, weight| ScoreInput { rating: ModelRating { quality, weight }, ..ScoreInput::default() };
        assert_eq!(first_in_percent(&[rated(80, 3), rated(80, 1)], ScoreTerm::Quality, 0), 75);
        assert_eq!(first_in_percent(&[rated(75, 1), rated(80, 1)], ScoreTerm::Quality, 0), 33);
        assert_eq!(first_in_percent(&[rated(69, 1_000), rated(80, 1)], ScoreTerm::Quality, 0), 0);
    }

    #[test]
    fn a_slow_model_is_tried_again_after_a_while_by_one_call_and_one_that_hangs_is_left() {
        let stats = |stats| ScoreInput { stats, ..ScoreInput::default() };
        let mut slow = tried(WaitOutcome::Responded(None), 1_000);
        let mut quick = ModelStats::default();
        quick.begin(true, at(39_900));
        quick.end(true, WaitOutcome::Responded(None), at(39_900), at(40_000));
        assert_eq!(first_in_percent(&[stats(slow), stats(quick)], ScoreTerm::Latency, 40_000), 50);
        slow.begin(true, at(40_000));
        assert_eq!(first_in_percent(&[stats(slow), stats(quick)], ScoreTerm::Latency, 40_000), 0);
        quick.begin(true, at(40_000));
        slow.end(true, WaitOutcome::Responded(None), at(40_000), at(41_000));
        assert_eq!(first_in_percent(&[stats(slow), stats(quick)], ScoreTerm::Latency, 43_000), 100);
    }

    #[test]
    fn failing_fast_is_not_being_fast_and_is_forgiven() {
        let pair = [tried(WaitOutcome::Failed, 1), tried(WaitOutcome::Responded(None), 500)]
            .map(|stats| ScoreInput { stats, ..ScoreInput::default() });
        assert_eq!(first_in_percent(&pair, ScoreTerm::Latency, 1_000), 50);
        assert_eq!(first_in_percent(&pair, ScoreTerm::Health, 120_000), 50);
    }

    #[test]
    fn a_long_answer_or_one_long_input_is_no_slowness() {
        let mut stats = ModelStats::default();
        let mut answer = |output, ms| {
            stats.begin(false, at(0));
            stats.end(false, WaitOutcome::Responded(Some(Tokens(output))), at(0), at(ms));
            format!("{:.2}", stats.latency(false, 0.0, at(ms)))
        };
        assert_eq!(
            [answer(200, 1_000), answer(3_450, 14_000), answer(200, 14_000)],
            ["1.00", "1.00", "1.21"]
        );
    }

    proptest! {
        #[test]
        fn every_model_is_ranked_once(said: Vec<(u8, u32, Option<u64>, bool)>, weights: [u16; 6], random: u32) {
            let entrant = |&(quality, weight, cost, is_warm): &(u8, u32, Option<u64>, bool)| {
                ScoreInput { rating: ModelRating { quality, weight }, cost: cost.map(NanoUsd), is_warm, stats: ModelStats::default() }
            };
            let candidates: Vec<_> = said.iter().map(entrant).collect();
            let mut ranked = rank(&candidates, &ScoreTerm::ALL.into_iter().zip(weights).collect(), true, Mono::ZERO, random);
            ranked.sort_unstable();
            prop_assert!(ranked.into_iter().eq(0..said.len()));
        }
    }

    fn at(ms: u64) -> Mono {
        Mono::ZERO + Duration::from_millis(ms)
    }

    fn tried(outcome: WaitOutcome, ms: u64) -> ModelStats {
        let mut stats = ModelStats::default();
        stats.begin(true, at(0));
        stats.end(true, outcome, at(0), at(ms));
        stats
    }

    /// How often the first candidate is ranked first for a stream, in percent.
    fn first_in_percent(candidates: &[ScoreInput], term: ScoreTerm, ms: u64) -> usize {
        let draws = (0..100).map(|step| u32::MAX / 200 * (2 * step + 1));
        draws.filter(|random| rank(candidates, &[(term, 1)].into(), true, at(ms), *random)[0] == 0).count()
    }
}
