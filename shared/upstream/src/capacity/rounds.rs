//! Adjusts a limit by the response times of successive rounds of calls.
//!
//! As in TCP Vegas, the limit follows the calls that run, which the standing wait reveals. A larger batch also delays
//! responses, and yet serves more. So, as in BBR, other limits are tried now and then, and one that gave more throughput
//! becomes a floor.

use std::collections::VecDeque;
use std::time::Duration;

use base::Mono;

use super::onset::Onset;
use super::sample::{TimingSample, TimingSummary};
use super::{UNLIMITED, with_headroom};
use crate::speed::rounded;

/// The bounds on the calls of a round.
const MIN_SAMPLES: usize = 8;
const MAX_SAMPLES: usize = 512;
const MIN_ROUND_S: f64 = 0.5;
/// Calls that stay above the first limit for longer are not a backlog, but those of the server's other clients.
const MAX_BACKLOG_ROUNDS: u32 = 3;
/// The ratio of a trial's limit to the last one, and the rounds between trials.
const TRIAL_STEP: f64 = 4.0 / 3.0;
const TRIAL_INTERVAL: u32 = 10;
/// Rounds are compared if their numbers of calls differ by this ratio.
const MIN_CONTRAST: f64 = 1.2;
/// The least gain in throughput that justifies more calls, beyond the error of measurement.
const MIN_GAIN: f64 = 1.02;
/// A limit is reached if the mean call starts at this share of it.
const REACHED_SHARE: f64 = 0.8;
/// A mean wait below this share of a call's duration is none.
const NEGLIGIBLE_WAIT: f64 = 0.03;

/// A round may be this much faster than the unloaded pace by chance.
const PACE_TOLERANCE: f64 = 1.25;

/// The current round, and what earlier ones have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct RoundController {
    /// The pace of whole responses and of streams that do not wait; 0 if it is unknown.
    pub(super) unloaded_paces: [f64; 2],
    /// `None` until the replica has had a limit.
    started: Option<Mono>,
    /// When the first call that started in the round ended. Calls count from then on.
    settled: Option<Mono>,
    samples: VecDeque<TimingSample>,
    /// The late calls of the round whose clients left.
    abandoned: usize,
    last: Option<TimingSummary>,
    floor: f64,
    purpose: RoundPurpose,
    rounds_since_trial: u32,
    /// The repetitions of the first round.
    backlog_rounds: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RoundPurpose {
    #[default]
    Regular,
    /// Checks that the first limit has shortened the response times, of calls that started under it.
    ConfirmQueue,
    /// Checks that the throughput returns with the limit that was given up.
    ConfirmLoss,
}

impl RoundController {
    pub(super) fn new(unloaded_paces: [f64; 2], now: Mono) -> Self {
        Self { unloaded_paces, started: Some(now), ..Self::default() }
    }

    pub(super) fn after_onset(onset: &Onset, is_stream: bool, now: Mono) -> Self {
        let paces = if is_stream { [0.0, onset.unloaded_pace] } else { [onset.unloaded_pace, 0.0] };
        Self { last: Some(onset.recent), purpose: RoundPurpose::ConfirmQueue, ..Self::new(paces, now) }
    }

    pub(super) fn restart(&mut self, now: Mono) {
        self.started = Some(now);
        self.settled = None;
        self.samples.clear();
        self.abandoned = 0;
    }

    pub(super) fn add(&mut self, sample: TimingSample, now: Mono) {
        if (self.settled.is_some() && self.purpose != RoundPurpose::ConfirmQueue)
            || self.started.is_some_and(|at| now.since(at).as_secs_f64() >= sample.total)
        {
            self.settled.get_or_insert(now);
            self.samples.truncate(MAX_SAMPLES - 1);
            self.samples.push_front(sample);
        }
    }

    pub(super) fn add_abandoned(&mut self, waited: Duration, now: Mono) {
        if self.started.is_some_and(|at| now.since(at) >= waited) {
            self.abandoned = self.abandoned.saturating_add(1);
        }
    }

    /// Ends the round if it is complete. Returns the limit, if the round changes or confirms it.
    pub(super) fn next_limit(&mut self, limit: u32, call_s: f64, now: Mono) -> Option<u32> {
        if self.abandoned >= MIN_SAMPLES && self.samples.is_empty() {
            *self = Self::new(self.unloaded_paces, now);
            return Some(limit.div_ceil(2));
        }
        if self.samples.len() < MIN_SAMPLES
            || now.since(self.settled?).as_secs_f64() < call_s.max(MIN_ROUND_S)
        {
            return None;
        }
        // Calls behind the server's first backlog say nothing about the limit, so the first round is repeated.
        if self.purpose == RoundPurpose::ConfirmQueue
            && self.backlog_rounds < MAX_BACKLOG_ROUNDS
            && self.samples.iter().any(|one| one.calls > limit)
        {
            self.backlog_rounds += 1;
            self.restart(now);
            return None;
        }
        self.lower_paces();
        let round = TimingSummary::of(&self.samples, self.unloaded_paces);
        self.restart(now);
        let purpose = std::mem::take(&mut self.purpose);
        let is_no_faster =
            |last: TimingSummary| round.calls * MIN_CONTRAST < last.calls && round.pace > last.pace * 0.85;
        if purpose == RoundPurpose::ConfirmQueue && self.last.is_some_and(is_no_faster) {
            return Some(UNLIMITED);
        }
        let limit = f64::from(limit);
        // A short wait at a low load does not show that the mean load ran at once. Nor does one above the limit: those calls
        // are left from a higher limit, and the clients ahead of them may have left.
        let running = round.running(round.min_wait).min(round.max_running).min(limit);
        let target = f64::from(with_headroom(running, round.calls / round.total));
        if round.calls < limit * REACHED_SHARE && (target >= round.calls || round.calls <= self.floor) {
            self.last = None;
            return None;
        }
        // The onset of a backlog is compared with nothing: it counts calls whose clients leave, which overstates throughput.
        if purpose == RoundPurpose::ConfirmQueue && self.backlog_rounds > 0 {
            self.last = None;
        }
        let trial = self.compare(round, purpose).unwrap_or(0.0);
        let target = if round.mean_wait < round.total * NEGLIGIBLE_WAIT { 2.0 * round.calls } else { target };
        Some(rounded(target.max(trial).max(self.floor).max(limit.min(round.calls) / 2.0)))
    }

    /// Corrects an unloaded pace that was measured with a wait, or before the server became faster.
    fn lower_paces(&mut self) {
        for (pace, is_stream) in self.unloaded_paces.iter_mut().zip([false, true]) {
            let alike = || self.samples.iter().filter(|one| one.is_stream == is_stream);
            if alike().count() >= MIN_SAMPLES / 2 {
                let seen =
                    alike().map(|one| one.response).sum::<f64>() / alike().map(|one| one.work).sum::<f64>();
                *pace = pace.min(seen * PACE_TOLERANCE);
            }
        }
    }

    /// Moves the floor by the throughput of this round and the last. Returns a higher limit if one should be tried.
    fn compare(&mut self, round: TimingSummary, purpose: RoundPurpose) -> Option<f64> {
        let last = self.last.replace(round)?;
        let is_lower = round.calls < last.calls;
        let (low, high) = if is_lower { (round, last) } else { (last, round) };
        let contrast = high.calls / low.calls;
        let gain = high.throughput / low.throughput;
        let min_gain = MIN_GAIN + 2.0 * low.error.hypot(high.error);
        // A loss that fewer calls cannot explain is one of capacity.
        if round.throughput * min_gain * MIN_CONTRAST < last.throughput * (round.calls / last.calls).min(1.0)
        {
            self.floor = 0.0;
            return None;
        }
        if contrast >= MIN_CONTRAST && gain > min_gain {
            self.floor = high.calls.min(low.calls * gain * TRIAL_STEP);
            self.rounds_since_trial = 0;
            if is_lower {
                self.purpose = RoundPurpose::ConfirmLoss;
                return None;
            }
            return Some(high.calls * if gain > 0.9 * contrast { 2.0 } else { TRIAL_STEP });
        }
        if contrast >= MIN_CONTRAST && purpose == RoundPurpose::ConfirmLoss {
            self.floor = low.calls / TRIAL_STEP;
            self.rounds_since_trial = TRIAL_INTERVAL;
            return None;
        }
        self.rounds_since_trial += 1;
        if self.rounds_since_trial < TRIAL_INTERVAL {
            return None;
        }
        // The floor falls with each round, until that costs throughput or the wait is gone.
        if self.floor * MIN_CONTRAST > round.calls {
            self.floor /= TRIAL_STEP;
            return None;
        }
        self.rounds_since_trial = 0;
        Some(round.calls * TRIAL_STEP)
    }
}
