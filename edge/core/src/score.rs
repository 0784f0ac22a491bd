//! In which order a call tries the models of a group that scores them (RTE-6).
//!
//! Each term runs from 0 to 1, the best, and the score is their weighted mean. The first model is drawn among the good, those within
//! [`GOOD`] of the best, so that edges which see the same do not all do the same; the others follow by score. What is live in it
//! an edge learns from its own attempts, and forgets, so that a model that is avoided is not avoided for ever.

use std::time::Duration;

use base::{Mono, NanoUsd, Tokens};
use wire::catalog::{Emphasis, Rating, Term};

/// How far below the best score a model's chance falls to nothing.
const GOOD: f64 = 0.1;
/// Seconds added to every latency before they are compared: shorter ones are not told apart.
const NOTICEABLE: f64 = 0.05;
/// Weight of one attempt in the moving averages.
const LEARN: f64 = 0.2;
/// One attempt counts as at most so many times the usual: it may have had a long input.
const FARTHEST: f64 = 2.0;
/// A whole answer's time counts as if it had had so many tokens, where its first takes as long as [`FIRST_TOKEN`] others.
pub const USUAL_OUTPUT: Tokens = Tokens(200);
const FIRST_TOKEN: f64 = 50.0;
/// After this long without an attempt a model's latency counts as unknown, and so as good as any, until one is under way.
const FORGOTTEN: Duration = Duration::from_secs(30);
/// Seconds in which the share of failures halves.
const HEALS: f64 = 10.0;

/// What an edge has seen of one model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// Of whole answers and of streams, whose first bytes cannot be compared.
    paces: [Pace; 2],
    failures: f64,
    judged: Mono,
}

#[derive(Clone, Copy, Debug, Default)]
struct Pace {
    /// Seconds until an answer begins.
    usual: Option<f64>,
    sampled: Mono,
    waiting: u32,
    /// Since when attempts have been waiting without one ending. Of whole answers that says nothing: they may be long.
    stalled: Mono,
}

/// How an attempt's wait for its first byte ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Its answer began; of one that came whole, its output where that is known.
    Answered(Option<Tokens>),
    /// The model could not serve it.
    Failed,
    /// It was at fault itself, or its caller left.
    Unjudged,
}

/// A model that a call may use.
#[derive(Clone, Copy, Debug, Default)]
pub struct Entrant {
    /// What the operator says of it.
    pub rating: Rating,
    /// What this edge has seen of it.
    pub seen: Seen,
    /// What the call is expected to cost there; `None` is unknown, and counts as the dearest.
    pub cost: Option<NanoUsd>,
    /// Whether it answered the call's conversation last.
    pub is_warm: bool,
}

impl Seen {
    /// An attempt is sent. Each is followed by one [`Seen::end`].
    pub fn begin(&mut self, stream: bool, now: Mono) {
        let pace = self.pace_mut(stream);
        if pace.waiting == 0 {
            pace.stalled = now;
        }
        pace.waiting = pace.waiting.saturating_add(1);
    }

    /// An attempt that `began` then waits no more.
    pub fn end(&mut self, stream: bool, ending: Ending, began: Mono, now: Mono) {
        if ending != Ending::Unjudged {
            self.judge(ending == Ending::Failed, now);
        }
        let (pace, waited) = (self.pace_mut(stream), now.since(began).as_secs_f64());
        (pace.waiting, pace.stalled) = (pace.waiting.saturating_sub(1), now);
        let sample = match ending {
            Ending::Answered(Some(Tokens(output))) if !stream && output > 0 => {
                waited * (USUAL_OUTPUT.0 as f64 + FIRST_TOKEN) / (output as f64 + FIRST_TOKEN)
            }
            Ending::Answered(_) => waited,
            // Failing fast is not being fast.
            Ending::Failed | Ending::Unjudged if stream && waited > pace.usual.unwrap_or(1.0) => waited,
            Ending::Failed | Ending::Unjudged => return,
        };
        let usual = pace.usual.filter(|_| began < pace.sampled + FORGOTTEN).unwrap_or(sample);
        let sample = sample.min(usual * FARTHEST + NOTICEABLE);
        (pace.usual, pace.sampled) = (Some(usual + (sample - usual) * LEARN), now);
    }

    /// An answer that had begun broke off.
    pub fn broke(&mut self, now: Mono) {
        self.judge(true, now);
    }

    /// Whether it holds nothing that a new one lacks.
    #[must_use]
    pub fn is_forgotten(&self, now: Mono) -> bool {
        self.waiting() == 0 && self.paces.iter().all(|pace| now >= pace.stalled + 10 * FORGOTTEN)
    }

    fn judge(&mut self, has_failed: bool, now: Mono) {
        let failures = self.failures(now);
        (self.failures, self.judged) = (failures + (f64::from(has_failed) - failures) * LEARN, now);
    }

    /// A stream that hangs looks ever worse, long before it times out.
    fn latency(&self, stream: bool, unknown: f64, now: Mono) -> f64 {
        let pace = self.pace(stream);
        let stalled = if stream && pace.waiting > 0 { now.since(pace.stalled).as_secs_f64() } else { 0.0 };
        pace.known(now).unwrap_or(unknown).max(stalled)
    }

    fn failures(&self, now: Mono) -> f64 {
        self.failures * (-now.since(self.judged).as_secs_f64() / HEALS).exp2()
    }

    fn waiting(&self) -> u32 {
        self.paces.iter().fold(0, |sum, pace| sum.saturating_add(pace.waiting))
    }

    const fn pace(&self, stream: bool) -> &Pace {
        if stream { &self.paces[1] } else { &self.paces[0] }
    }

    const fn pace_mut(&mut self, stream: bool) -> &mut Pace {
        if stream { &mut self.paces[1] } else { &mut self.paces[0] }
    }
}

impl Pace {
    fn known(&self, now: Mono) -> Option<f64> {
        self.usual.filter(|_| self.waiting > 0 || now < self.sampled + FORGOTTEN)
    }
}

/// The positions of `entrants` in the order in which a call tries them. `drawn` is a random number.
#[must_use]
pub fn rank(entrants: &[Entrant], emphasis: &Emphasis, stream: bool, now: Mono, drawn: u32) -> Vec<usize> {
    let mut scored: Vec<_> =
        scores(entrants, emphasis, stream, now).zip(entrants.iter().enumerate()).collect();
    scored.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    let best = scored.first().map_or(0.0, |(score, _)| *score);
    let chances = || {
        scored.iter().map(|(score, (_, one))| f64::from(one.rating.weight) * (GOOD - (best - score)).max(0.0))
    };
    let mut left = chances().sum::<f64>() * f64::from(drawn) / (f64::from(u32::MAX) + 1.0);
    let first = chances().position(|chance| {
        left -= chance;
        left < 0.0
    });
    if let Some(up_to_it) = first.and_then(|first| scored.get_mut(..=first)) {
        up_to_it.rotate_right(1);
    }
    scored.into_iter().map(|(_, (position, _))| position).collect()
}

fn scores(entrants: &[Entrant], emphasis: &Emphasis, stream: bool, now: Mono) -> impl Iterator<Item = f64> {
    let unknown =
        entrants.iter().filter_map(|one| one.seen.pace(stream).known(now)).reduce(f64::min).unwrap_or(0.0);
    let quickest = entrants.iter().map(|one| one.seen.latency(stream, unknown, now)).fold(f64::MAX, f64::min);
    let cheapest = entrants.iter().filter_map(|one| one.cost).min().unwrap_or_default();
    let idlest = entrants.iter().map(|one| one.seen.waiting()).min().unwrap_or(0);
    let term = move |one: &Entrant, term| match term {
        Term::Quality => f64::from(one.rating.quality) / 100.0,
        Term::Latency => (quickest + NOTICEABLE) / (one.seen.latency(stream, unknown, now) + NOTICEABLE),
        Term::Cost => one.cost.map_or(0.0, |cost| (cheapest.0 as f64 + 1.0) / (cost.0 as f64 + 1.0)),
        Term::Health => 1.0 - one.seen.failures(now),
        Term::Affinity => f64::from(one.is_warm),
        Term::Queue => (f64::from(idlest) + 1.0) / (f64::from(one.seen.waiting()) + 1.0),
    };
    let whole = emphasis.values().copied().map(f64::from).sum::<f64>().max(1.0);
    entrants.iter().map(move |one| {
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
        let plain = Entrant {
            cost: Some(NanoUsd(1_000)),
            seen: tried(Ending::Answered(None), 500),
            ..Entrant::default()
        };
        let (mut busy, rating) = (plain, Rating { quality: 90, weight: 1 });
        busy.seen.begin(false, at(1_000));
        for (term, pair) in [
            (Term::Quality, [plain, Entrant { rating, ..plain }]),
            (Term::Latency, [plain, Entrant { seen: tried(Ending::Answered(None), 100), ..plain }]),
            (Term::Cost, [plain, Entrant { cost: Some(NanoUsd(500)), ..plain }]),
            (Term::Cost, [Entrant { cost: None, ..plain }, plain]),
            (Term::Health, [Entrant { seen: tried(Ending::Failed, 500), ..plain }, plain]),
            (Term::Affinity, [plain, Entrant { is_warm: true, ..plain }]),
            (Term::Queue, [busy, plain]),
        ] {
            assert_eq!(first_in_percent(&pair, term, 1_000), 0, "{term:?}");
        }
    }

    #[test]
    fn equals_share_by_weight_and_the_nearly_as_good_get_less() {
        let rated = |quality, weight| Entrant { rating: Rating { quality, weight }, ..Entrant::default() };
        assert_eq!(first_in_percent(&[rated(80, 3), rated(80, 1)], Term::Quality, 0), 75);
        assert_eq!(first_in_percent(&[rated(75, 1), rated(80, 1)], Term::Quality, 0), 33);
        assert_eq!(first_in_percent(&[rated(69, 1_000), rated(80, 1)], Term::Quality, 0), 0);
    }

    #[test]
    fn a_slow_model_is_tried_again_after_a_while_by_one_call_and_one_that_hangs_is_left() {
        let seen = |seen| Entrant { seen, ..Entrant::default() };
        let (mut slow, mut quick) = (tried(Ending::Answered(None), 1_000), Seen::default());
        quick.begin(true, at(39_900));
        quick.end(true, Ending::Answered(None), at(39_900), at(40_000));
        assert_eq!(first_in_percent(&[seen(slow), seen(quick)], Term::Latency, 40_000), 50);
        slow.begin(true, at(40_000));
        assert_eq!(first_in_percent(&[seen(slow), seen(quick)], Term::Latency, 40_000), 0);
        quick.begin(true, at(40_000));
        slow.end(true, Ending::Answered(None), at(40_000), at(41_000));
        assert_eq!(first_in_percent(&[seen(slow), seen(quick)], Term::Latency, 43_000), 100);
    }

    #[test]
    fn failing_fast_is_not_being_fast_and_is_forgiven() {
        let pair = [tried(Ending::Failed, 1), tried(Ending::Answered(None), 500)]
            .map(|seen| Entrant { seen, ..Entrant::default() });
        assert_eq!(first_in_percent(&pair, Term::Latency, 1_000), 50);
        assert_eq!(first_in_percent(&pair, Term::Health, 120_000), 50);
    }

    #[test]
    fn a_long_answer_or_one_long_input_is_no_slowness() {
        let mut seen = Seen::default();
        let mut answer = |output, ms| {
            seen.begin(false, at(0));
            seen.end(false, Ending::Answered(Some(Tokens(output))), at(0), at(ms));
            format!("{:.2}", seen.latency(false, 0.0, at(ms)))
        };
        assert_eq!(
            [answer(200, 1_000), answer(3_450, 14_000), answer(200, 14_000)],
            ["1.00", "1.00", "1.21"]
        );
    }

    proptest! {
        #[test]
        fn every_model_is_ranked_once(said: Vec<(u8, u32, Option<u64>, bool)>, weights: [u16; 6], drawn: u32) {
            let entrant = |&(quality, weight, cost, is_warm): &(u8, u32, Option<u64>, bool)| {
                Entrant { rating: Rating { quality, weight }, cost: cost.map(NanoUsd), is_warm, seen: Seen::default() }
            };
            let entrants: Vec<_> = said.iter().map(entrant).collect();
            let mut ranked = rank(&entrants, &Term::ALL.into_iter().zip(weights).collect(), true, Mono::ZERO, drawn);
            ranked.sort_unstable();
            prop_assert!(ranked.into_iter().eq(0..said.len()));
        }
    }

    fn at(ms: u64) -> Mono {
        Mono::ZERO + Duration::from_millis(ms)
    }

    fn tried(ending: Ending, ms: u64) -> Seen {
        let mut seen = Seen::default();
        seen.begin(true, at(0));
        seen.end(true, ending, at(0), at(ms));
        seen
    }

    /// How often the first of `entrants` is tried first by a stream.
    fn first_in_percent(entrants: &[Entrant], term: Term, ms: u64) -> usize {
        let draws = (0..100).map(|step| u32::MAX / 200 * (2 * step + 1));
        draws.filter(|drawn| rank(entrants, &[(term, 1)].into(), true, at(ms), *drawn)[0] == 0).count()
    }
}
