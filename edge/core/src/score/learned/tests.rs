//! Tests of single effects of learned routing.

use wire::catalog::{ModelRating, ScoreTerm};

use super::*;
use crate::score::rank;

const MODELS: [u32; 2] = [0, 1];

fn context(kind: u64, app: u64) -> LearningContext {
    LearningContext { kind, app: kind + 1_000 * (app + 1), settings: Learning::default() }
}

fn at(seconds: u64) -> Mono {
    Mono::ZERO + Duration::from_secs(seconds)
}

/// How often the second of two models is first, in percent. Both cost the same and are rated 80 and 60.
fn second_wins(learner: &Learner, context: LearningContext, term: ScoreTerm, now: Mono) -> usize {
    let mut rng = fastrand::Rng::with_seed(1);
    let wins = |_: &usize| {
        let mut inputs = [80, 60].map(|quality| ScoreInput {
            rating: ModelRating { quality, weight: 1 },
            cost: Some(NanoUsd(1_000)),
            ..ScoreInput::default()
        });
        learner.estimate(&context, &MODELS, &mut inputs, now, &mut || rng.u64(..));
        rank(&inputs, &[(term, 1)].into(), true, now, rng.u32(..))[0] == 1
    };
    (0..1_000).filter(wins).count() / 10
}

fn rate(learner: &mut Learner, context: LearningContext, ratings: [f64; 2], times: usize) {
    for (model, rating) in MODELS.into_iter().zip(ratings).cycle().take(2 * times) {
        learner.record_rating((&context, model), rating, at(0));
    }
}

/// REQ RTE-12
#[test]
fn ratings_overrule_the_configured_quality_for_their_kind_of_call_until_they_decay() {
    let mut learner = Learner::default();
    rate(&mut learner, context(1, 0), [0.2, 0.9], 50);
    assert_eq!(second_wins(&learner, context(1, 0), ScoreTerm::Quality, at(1)), 100);
    assert_eq!(second_wins(&learner, context(2, 0), ScoreTerm::Quality, at(1)), 0);
    assert_eq!(second_wins(&learner, context(1, 0), ScoreTerm::Quality, at(7_200)), 0);
}

#[test]
fn an_app_that_floods_ratings_steers_only_itself() {
    let mut learner = Learner::default();
    (0..5).for_each(|app| rate(&mut learner, context(1, app), [0.9, 0.4], 10));
    rate(&mut learner, context(1, 9), [0.0, 1.0], 10_000);
    assert_eq!(second_wins(&learner, context(1, 9), ScoreTerm::Quality, at(1)), 100);
    assert_eq!(second_wins(&learner, context(1, 0), ScoreTerm::Quality, at(1)), 0);
    assert_eq!(second_wins(&learner, context(1, 7), ScoreTerm::Quality, at(1)), 0);
}

#[test]
fn a_model_with_long_answers_counts_as_expensive() {
    let mut learner = Learner::default();
    let context = context(1, 0);
    learner.record_cost((&context, 0), (NanoUsd(5_000), NanoUsd(1_000)), at(0));
    assert!((45..55).contains(&second_wins(&learner, context, ScoreTerm::Cost, at(1))));
    learner.record_cost((&context, 1), (NanoUsd(1_000), NanoUsd(1_000)), at(0));
    assert_eq!(second_wins(&learner, context, ScoreTerm::Cost, at(1)), 100);
}

#[test]
fn latency_and_failures_are_learned_for_each_kind_of_call() {
    let mut learner = Learner::default();
    let answered = (true, WaitOutcome::Responded(None));
    for (kind, model, seconds) in [(1, 0, 1), (1, 1, 5), (2, 0, 5), (2, 1, 1)] {
        learner.record_attempt((&context(kind, 0), model), answered, at(5 - seconds), at(5));
    }
    learner.record_attempt((&context(1, 0), 0), (true, WaitOutcome::Failed), at(5), at(5));
    assert_eq!(second_wins(&learner, context(1, 3), ScoreTerm::Latency, at(6)), 0);
    assert_eq!(second_wins(&learner, context(2, 3), ScoreTerm::Latency, at(6)), 100);
    assert_eq!(second_wins(&learner, context(1, 3), ScoreTerm::Health, at(6)), 100);
    assert!((45..55).contains(&second_wins(&learner, context(2, 3), ScoreTerm::Health, at(6))));
}

#[test]
fn exploration_takes_its_share_and_reaches_every_model() {
    let settings = Learning { explore_percent: 10, ..Learning::default() };
    let mut firsts = [0; 3];
    for random in 0..1_000 {
        let mut ranked = [0, 1, 2];
        explore(&mut ranked, settings, random);
        firsts[ranked[0]] += 1;
        explore(&mut ranked[..1], settings, random);
        explore(&mut ranked[..0], settings, random);
    }
    assert_eq!(firsts, [900, 50, 50]);
}

#[test]
fn a_full_table_drops_its_older_half() {
    let mut learner = Learner::default();
    for app in 0..=MAX_ARMS as u64 {
        learner.arm(app, 0, Learning::default(), at(app));
    }
    assert_eq!(learner.arms.len(), MAX_ARMS / 2 + 1);
    assert_eq!(learner.arms.keys().next(), Some(&(MAX_ARMS as u64 / 2, 0)));
}
