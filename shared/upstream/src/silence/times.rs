//! Estimates the chance that a healthy upstream leaves a call unanswered for some time, from its recent answers.

use std::collections::VecDeque;
use std::time::Duration;

use base::Tokens;

/// The answers that are kept. The newest few also count on their own, so that a change of workload is learned at once.
const SAMPLES: usize = 64;
const NEWEST: usize = 8;
/// An answer explains a wait that is a quarter and this much longer.
const MARGIN_MS: u32 = 250;
/// A client that leaves sooner says nothing about an upstream that has never answered.
const MIN_ABANDONED_MS: u32 = 900;
/// The assumed share of clients that leave a healthy upstream.
const ABANDONED_SHARE: f64 = 0.25;
/// A call is late if fewer than this share take as long.
const LATE_SHARE: f64 = 0.4;

/// The assumed times of a slow, healthy server: for any call, its input, its output, and for reasoning.
const BASE_MS: u64 = 2_500;
const INPUT_TOKENS_PER_MS: u64 = 5;
const OUTPUT_TOKEN_MS: u64 = 50;
const MAX_OUTPUT_MS: u64 = 30_000;
const REASONING_MS: u64 = 120_000;

/// The time to a call's first content, as estimated from its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallWork {
    pub(super) responds_early: bool,
    assumed_ms: u32,
}

impl CallWork {
    /// A call that `responds_early` has content once its input is read; another only after up to `max_output` tokens.
    pub fn new(responds_early: bool, input: Tokens, max_output: Option<Tokens>, reasons: bool) -> Self {
        let most = match (reasons, responds_early) {
            (true, _) => REASONING_MS,
            (false, true) => 0,
            (false, false) => MAX_OUTPUT_MS,
        };
        let output = max_output.map_or(most, |tokens| tokens.0.saturating_mul(OUTPUT_TOKEN_MS).min(most));
        let assumed = BASE_MS + input.0 / INPUT_TOKENS_PER_MS + output;
        Self { responds_early, assumed_ms: u32::try_from(assumed).unwrap_or(u32::MAX) }
    }
}

/// The recent answer times of one kind of call.
#[derive(Clone, Debug, Default)]
pub(super) struct AnswerTimes {
    /// Each answer's time and its call's assumed time, in milliseconds, newest first.
    samples: VecDeque<(u32, u32)>,
    learned: u32,
    open: u32,
    /// The open calls that began before the last answer. The samples of a new upstream lack such long calls.
    overtaken: u32,
}

impl AnswerTimes {
    pub(super) const fn begin(&mut self) {
        self.open = self.open.saturating_add(1);
    }

    pub(super) fn end(&mut self, is_overtaken: bool) {
        self.open = self.open.saturating_sub(1);
        self.overtaken = self.overtaken.saturating_sub(is_overtaken.into());
    }

    pub(super) const fn mark_overtaken(&mut self) {
        self.overtaken = self.open;
    }

    pub(super) fn learn(&mut self, work: CallWork, took: Duration) {
        self.samples.truncate(SAMPLES - 1);
        self.samples.push_front((millis(took), work.assumed_ms));
        self.learned = self.learned.saturating_add(1);
    }

    /// The longest wait that any answer explains, or else the assumed time.
    pub(super) fn longest(&self, work: CallWork) -> Duration {
        Duration::from_millis(self.explained(work).max().unwrap_or(work.assumed_ms).into())
    }

    pub(super) fn is_late(&self, work: CallWork, waited: Duration, is_abandoned: bool) -> bool {
        self.share_as_slow(work, waited, is_abandoned) < LATE_SHARE
    }

    /// The highest of three estimates of the chance that a call waits so long.
    pub(super) fn chance(&self, work: CallWork, waited: Duration, is_abandoned: bool) -> f64 {
        let newest = self.explained(work).take(NEWEST).filter(|ms| *ms >= millis(waited)).count();
        let overtaken = f64::from(self.overtaken);
        self.share_as_slow(work, waited, is_abandoned)
            .max(newest as f64 / NEWEST as f64)
            .max(overtaken / (overtaken + f64::from(self.learned) + 1.0))
    }

    /// The share of the samples that explain the wait. A Pareto tail beyond the longest counts as one more sample.
    fn share_as_slow(&self, work: CallWork, waited: Duration, is_abandoned: bool) -> f64 {
        let waited_ms = millis(waited);
        let slower = self.explained(work).filter(|ms| *ms >= waited_ms).count();
        let most = if is_abandoned && waited_ms >= MIN_ABANDONED_MS { ABANDONED_SHARE } else { 1.0 };
        let tail = self.longest(work).div_duration_f64(waited).powi(2).min(most);
        (slower as f64 + tail) / (self.samples.len() + 1) as f64
    }

    /// The wait that each answer explains. A call with more work than that answer's gets the assumed time for it.
    fn explained(&self, work: CallWork) -> impl Iterator<Item = u32> {
        self.samples.iter().map(move |(took, assumed)| {
            took.saturating_add(took / 4 + MARGIN_MS).saturating_add(work.assumed_ms.saturating_sub(*assumed))
        })
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}
