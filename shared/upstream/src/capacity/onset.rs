//! Detects from response times alone that a server without a limit has begun to queue.
//!
//! All recent calls must be late, and the pace must have risen with the number of calls, in two steps at least. Longer
//! answers, a pause or a change of speed delay calls too, but not in the order of that number.

use std::collections::VecDeque;
use std::time::Duration;

use super::sample::{TimingSample, TimingSummary};

/// A shorter standing queue does no harm, in seconds.
const MIN_WAIT_S: f64 = 0.5;
/// The ratio of paces that counts as a step.
const STEP: f64 = 1.4;
/// The least ratio of the recent pace to that without a queue.
const MIN_SLOWDOWN: f64 = 2.4;
/// The bounds on the recent calls, which are a quarter of those in progress.
const MIN_RECENT: usize = 6;
const MAX_RECENT: usize = 64;
/// The weight that a level's earlier calls keep when one is added.
const RETAINED: f64 = 0.75;

/// The response times of one kind of call.
#[derive(Clone, Debug, Default)]
pub(super) struct OnsetDetector {
    /// By the number of calls, two levels for each doubling.
    levels: Vec<Option<Level>>,
    recent: VecDeque<TimingSample>,
    /// The late calls whose clients have left since the last success.
    abandoned: usize,
    /// Counts the calls, so that a long list of recent ones is not examined after each.
    added: usize,
    /// EWMA of the load at which calls were not late.
    prompt_calls: f64,
}

/// Moving averages of the calls that started at about the same load.
#[derive(Clone, Copy, Debug)]
struct Level {
    calls: f64,
    response: f64,
    work: f64,
    last_pace: f64,
    /// The pace of the call before the last; 0 if there was none.
    previous_pace: f64,
}

/// A queue that was detected.
#[derive(Debug)]
pub(super) struct Onset {
    pub(super) limit: u32,
    pub(super) unloaded_pace: f64,
    pub(super) recent: TimingSummary,
}

impl OnsetDetector {
    pub(super) fn add(&mut self, sample: TimingSample) {
        let index = u64::from(sample.calls).pow(2).max(1).ilog2() as usize;
        self.levels.resize(self.levels.len().max(index + 1), None);
        if let Some(level) = self.levels.get_mut(index) {
            let old = *level;
            let mix =
                |of: fn(Level) -> f64, new: f64| old.map_or(new, |old| new + (of(old) - new) * RETAINED);
            *level = Some(Level {
                calls: mix(|old| old.calls, sample.calls.into()),
                response: mix(|old| old.response, sample.response),
                work: mix(|old| old.work, sample.work),
                last_pace: sample.response / sample.work,
                previous_pace: old.map_or(0.0, |old| old.last_pace),
            });
        }
        if self
            .levels
            .iter()
            .flatten()
            .next()
            .is_some_and(|lowest| sample.response <= sample.work * lowest.pace() * STEP)
        {
            self.prompt_calls += (f64::from(sample.calls) - self.prompt_calls) / 8.0;
        }
        self.abandoned = 0;
        self.added = self.added.wrapping_add(1);
        self.recent.push_front(sample);
        self.recent.truncate((sample.calls as usize / 4).clamp(MIN_RECENT, MAX_RECENT));
    }

    /// Returns whether the call was late. Such calls take the place of recent ones, since under overload few succeed.
    pub(super) fn add_abandoned(&mut self, waited: Duration) -> bool {
        let lowest = self.levels.iter().flatten().next();
        let is_late = lowest.is_some_and(|level| waited.as_secs_f64() > level.response * STEP + MIN_WAIT_S);
        if is_late {
            self.abandoned = self.abandoned.saturating_add(1);
            self.recent.truncate(self.recent.len().saturating_sub(1).max(1));
        }
        is_late
    }

    /// The pace at the highest load that is well below `limit`.
    pub(super) fn pace_below(&self, limit: u32) -> Option<f64> {
        self.levels.iter().flatten().rfind(|level| level.calls * STEP <= limit.into()).map(Level::pace)
    }

    pub(super) fn detect(&self) -> Option<Onset> {
        if self.recent.len().saturating_add(self.abandoned) < MIN_RECENT
            || !self.added.is_multiple_of((self.recent.len() / 4).max(1))
            || self.recent.iter().any(|sample| sample.response < MIN_WAIT_S)
        {
            return None;
        }
        let mut levels = self.levels.iter().flatten().peekable();
        let mut unloaded_pace = levels.next()?.pace();
        let recent = TimingSummary::of(&self.recent, [0.0; 2]);
        if recent.pace < unloaded_pace * MIN_SLOWDOWN || recent.calls < 2.5 * self.prompt_calls {
            return None;
        }
        let running = |pace: f64| recent.running(recent.mean_wait * (1.0 - pace / recent.pace));
        // A batch is slower than a single call, so the reference is the highest load that the server runs at once.
        while let Some(level) =
            levels.next_if(|level| level.calls <= self.prompt_calls.max(0.9 * running(unloaded_pace)))
        {
            // In a burst, a call can start before other edges' calls are counted, and wait although its load seems low. So a
            // step needs a second call.
            let step = unloaded_pace * STEP;
            if level.pace() <= step || level.previous_pace > step {
                unloaded_pace = level.pace();
            }
        }
        let recent = TimingSummary::of(&self.recent, [unloaded_pace; 2]);
        let between = unloaded_pace * STEP..=recent.pace / STEP;
        let lower = levels.clone().rfind(|level| level.calls * 1.5 <= recent.calls);
        let still_rises = lower.is_none_or(|level| level.pace() * 1.25 <= recent.pace);
        let has_steps =
            levels.any(|level| level.calls * 1.2 <= recent.calls && between.contains(&level.pace()));
        let limit = recent.limit_without(recent.mean_wait.midpoint(recent.min_wait));
        (has_steps
            && still_rises
            && recent.pace >= unloaded_pace * MIN_SLOWDOWN
            && recent.min_wait >= MIN_WAIT_S.max(recent.mean_wait / 2.0)
            && (0.75 * self.prompt_calls..recent.calls).contains(&f64::from(limit)))
        .then_some(Onset { limit, unloaded_pace, recent })
    }
}

impl Level {
    /// A rise counts at once, so that a server that has become slower at every load shows no steps.
    fn pace(&self) -> f64 {
        (self.response / self.work).max(self.last_pace)
    }
}
