//! Compares learned routing with the static score on simulated calls.
//!
//! The figure is the true score of the chosen models, in percent of the best possible, over four hours. A tenth of the responses
//! get a rating. In the steady workload, the configuration is exact. In the drifting one, the best model loses quality after an
//! hour, then triples its cost, and then fails on long prompts. The learner's constants were chosen with these workloads in view.

#![expect(clippy::print_stdout, reason = "the long run prints its results")]

use fastrand::Rng;
use wire::catalog::{ModelRating, ScoreTerm, ScoreWeights};

use super::*;
use crate::score::{LATENCY_OFFSET_S, rank};

const MODELS: [u32; 3] = [0, 1, 2];
const APPS: u64 = 20;
const HOUR_S: u64 = 3_600;
const RATED_SHARE: f64 = 0.1;
const WEIGHTS: [(ScoreTerm, u16); 4] =
    [(ScoreTerm::Quality, 5), (ScoreTerm::Latency, 2), (ScoreTerm::Cost, 2), (ScoreTerm::Health, 1)];

/// The true behaviour of a model for one kind of call.
#[derive(Clone, Copy)]
struct Behaviour {
    quality: f64,
    latency_s: f64,
    cost: f64,
    failures: f64,
}

/// The behaviour that the configuration describes: a good and expensive model, a balanced one, and a cheap one.
const CONFIGURED: [Behaviour; 3] = [
    Behaviour { quality: 0.9, latency_s: 0.8, cost: 10e6, failures: 0.005 },
    Behaviour { quality: 0.8, latency_s: 0.4, cost: 2e6, failures: 0.005 },
    Behaviour { quality: 0.4, latency_s: 0.4, cost: 1.5e6, failures: 0.005 },
];

/// The models' behaviour in an hour, for short or long prompts.
type Workload = fn(u64, bool) -> [Behaviour; 3];

fn steady(_hour: u64, _is_long: bool) -> [Behaviour; 3] {
    CONFIGURED
}

fn drifting(hour: u64, is_long: bool) -> [Behaviour; 3] {
    let mut models = CONFIGURED;
    match hour % 4 {
        1 => models[1].quality = 0.3,
        2 => (models[1].cost, models[2].quality) = (6e6, 0.75),
        3 if is_long => (models[1].latency_s, models[1].failures) = (3.0, 0.1),
        _ => {}
    }
    models
}

/// The score of each model with full knowledge.
fn rewards(models: [Behaviour; 3]) -> [f64; 3] {
    let least = |of: fn(&Behaviour) -> f64| models.iter().map(of).fold(f64::MAX, f64::min);
    models.map(|model| {
        let latency = (least(|one| one.latency_s) + LATENCY_OFFSET_S) / (model.latency_s + LATENCY_OFFSET_S);
        let terms = [model.quality, latency, least(|one| one.cost) / model.cost, 1.0 - model.failures];
        terms.iter().zip(WEIGHTS).map(|(term, (_, weight))| term * f64::from(weight)).sum::<f64>() / 10.0
    })
}

/// The reward of the chosen models over four hours, in percent of the best possible.
fn play(workload: Workload, learns: bool, calls_per_min: u64, seed: u64) -> f64 {
    let mut rng = Rng::with_seed(seed);
    let weights = ScoreWeights::from(WEIGHTS);
    let mut learner = Learner::default();
    let mut stats = [ModelStats::default(); 3];
    let mut earned = 0.0;
    let mut best = 0.0;
    for call in 0..4 * 60 * calls_per_min {
        let now = Mono::ZERO + Duration::from_millis(10_000 + call * 60_000 / calls_per_min);
        let kind = rng.u64(..2);
        let settings = Learning::default();
        let context = LearningContext { kind, app: kind + 2 * (1 + rng.u64(..APPS)), settings };
        let truth = workload(call * 60 / calls_per_min / HOUR_S, kind == 1);
        let mut inputs = [0, 1, 2].map(|model: usize| ScoreInput {
            rating: ModelRating {
                quality: round(100.0 * CONFIGURED[model].quality).try_into().unwrap(),
                weight: 1,
            },
            stats: stats[model],
            cost: Some(NanoUsd(round(CONFIGURED[model].cost))),
            is_warm: false,
        });
        let expected = inputs.map(|input| input.cost.unwrap());
        if learns {
            learner.estimate(&context, &MODELS, &mut inputs, now, &mut || rng.u64(..));
        }
        let mut ranked = rank(&inputs, &weights, true, now, rng.u32(..));
        if learns {
            explore(&mut ranked, settings, rng.u64(..));
        }
        let chosen = ranked[0];
        let rewards = rewards(truth);
        (earned, best) = (earned + rewards[chosen], best + rewards.into_iter().fold(0.0, f64::max));

        let model = truth[chosen];
        let arm = (&context, MODELS[chosen]);
        let has_failed = rng.f64() < model.failures;
        let outcome = if has_failed { WaitOutcome::Failed } else { WaitOutcome::Responded(None) };
        let began = Mono::ZERO
            + (now.since(Mono::ZERO) - Duration::from_secs_f64(model.latency_s * (0.5 + rng.f64())));
        stats[chosen].begin(true, began);
        stats[chosen].end(true, outcome, began, now);
        learner.record_attempt(arm, (true, outcome), began, now);
        if !has_failed {
            let cost = NanoUsd(round(model.cost * (0.5 + rng.f64())));
            learner.record_cost(arm, (cost, expected[chosen]), now);
            if rng.f64() < RATED_SHARE {
                learner.record_rating(arm, f64::from(rng.f64() < model.quality), now);
            }
        }
    }
    100.0 * earned / best
}

/// Checks both targets on the mean of `seeds` runs.
fn compare(calls_per_min: u64, seeds: u32) {
    let mean = |workload: Workload, learns| {
        (0..seeds).map(|seed| play(workload, learns, calls_per_min, seed.into())).sum::<f64>()
            / f64::from(seeds)
    };
    let [steady, drifting] =
        [steady, drifting].map(|workload: Workload| [false, true].map(|learns| mean(workload, learns)));
    println!(
        "{calls_per_min} calls a minute, static and learned: steady {steady:.1?}, drifting {drifting:.1?}"
    );
    assert!(steady[1] >= 0.98 * steady[0], "{steady:?}");
    assert!(drifting[1] > drifting[0], "{drifting:?}");
}

/// REQ RTE-12
#[test]
fn learning_wins_when_models_drift_and_loses_little_when_they_do_not() {
    compare(60, 1);
}

#[test]
#[ignore = "takes about a minute"]
fn learning_meets_its_targets_at_every_rate_of_calls() {
    [6, 60, 600].into_iter().for_each(|calls_per_min| compare(calls_per_min, 5));
}
