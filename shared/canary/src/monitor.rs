//! An edge's counts of one rollout.
//!
//! A user's calls resemble each other, so they are not independent evidence. Each check therefore stops counting a user
//! after that user's first few events in a period.

use std::time::Duration;

use base::{GenerationCache, NanoUsd};
use wire::catalog::rollout::{CheckSettings, RolloutCheck};
use wire::rollout::{Arm, PeriodCounts};

use crate::Assignment;
use crate::threshold::Threshold;

/// Maximum users tracked. Beyond that idle ones start anew, and by then no single one has much weight.
const MAX_USERS: usize = 131_072;
/// Maximum attempts of one user that count towards a step's minimum.
pub(crate) const MAX_CREDITED_PER_USER: u8 = 50;
/// Maximum attempts of one user in the test of failures, so that a large user who never fails cannot shift the rates.
const MAX_TESTED_PER_USER: u8 = 100;
/// Differences below these are never held against a canary: in the time to the first byte, and per output token.
const FIRST_BYTE_SLACK: Duration = Duration::from_millis(50);
const TOKEN_SLACK: Duration = Duration::from_millis(2);
/// A client that leaves has met a failure if it waited this long, and this many times the baseline's threshold.
const HUNG_AFTER: (Duration, f64) = (Duration::from_secs(10), 5.0);
/// An arm's outage score rises by 2 with each lost call and falls by 1 with each other, so it grows only while more than
/// a third are lost. This is the score of 20 lost calls in a row.
const OUTAGE_SCORE: u8 = 40;

const CHECKS: usize = RolloutCheck::ALL.len();

/// What became of one call at the model of its arm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observation {
    /// Whether the response is a stream. Other responses begin only when they are complete.
    pub is_stream: bool,
    /// Whether an attempt at the model failed, even if a later one succeeded.
    pub has_failed_attempt: bool,
    /// The end of the last attempt.
    pub outcome: Outcome,
}

/// The end of a call's last attempt at the model of its arm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The model gave no response or could not be tried, and the baseline responded in its place.
    Replaced,
    /// Neither the model nor the baseline responded.
    Failed,
    /// The client left after waiting this long for the first byte.
    Abandoned(Duration),
    /// The response began after this time, and the client or a budget ended it.
    Stopped(Duration),
    /// The response began after this time, and broke off.
    Cut(Duration),
    /// The response began after this time, and was complete.
    Complete(Duration, Answer),
}

/// The measures of a complete response; `None` where one does not apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    pub time_per_token: Option<Duration>,
    pub cost: Option<NanoUsd>,
    pub is_empty: Option<bool>,
    pub is_truncated: Option<bool>,
    /// `None` if it calls no tool.
    pub has_malformed_tool_call: Option<bool>,
}

/// The part of one user's allowance that is used.
#[derive(Clone, Copy, Debug, Default)]
struct UserWeight {
    attempts: u8,
    events: [u8; CHECKS],
}

/// The weights of the users of one period.
#[derive(Debug)]
struct UserWeights(GenerationCache<u64, UserWeight>);

impl Default for UserWeights {
    fn default() -> Self {
        Self(GenerationCache::with_capacity(MAX_USERS))
    }
}

/// Counts the observations of both arms at one edge.
#[derive(Debug, Default)]
pub struct ArmMonitor {
    counts: PeriodCounts,
    users: UserWeights,
    first_event: Threshold,
    whole_response: Threshold,
    time_per_token: Threshold,
    cost: Threshold,
    baseline_outage: u8,
    canary_outage: u8,
}

/// The number of events that one user can contribute to a check in a period. Failures depend least on the user.
const fn event_cap(check: RolloutCheck) -> u8 {
    if matches!(check, RolloutCheck::Failures) { 2 } else { 1 }
}

impl ArmMonitor {
    /// The counts of the current period.
    pub const fn counts(&self) -> &PeriodCounts {
        &self.counts
    }

    /// Starts the counts anew, because the arms have other members now.
    pub fn begin_period(&mut self) {
        self.counts = PeriodCounts::default();
        self.users = UserWeights::default();
    }

    /// Whether the canary loses many of its recent calls while the baseline does not. This needs no second user.
    pub const fn is_canary_unavailable(&self) -> bool {
        self.canary_outage >= OUTAGE_SCORE && self.baseline_outage < OUTAGE_SCORE / 4
    }

    /// Counts one call, and returns the checks that found it bad.
    pub fn record(
        &mut self,
        assignment: Assignment,
        observation: &Observation,
        settings: &CheckSettings,
    ) -> impl Iterator<Item = RolloutCheck> + use<> {
        let results = RolloutCheck::ALL.map(|check| {
            // A listed tenant's prompts differ from the others', and so do its times, costs and answers.
            let applies =
                assignment.is_random || matches!(check, RolloutCheck::Failures | RolloutCheck::CutStreams);
            applies.then(|| self.result(check, assignment.arm, observation, settings)).flatten()
        });
        self.update_outage(assignment.arm, observation);
        self.count(assignment, &results);
        RolloutCheck::ALL
            .into_iter()
            .zip(results)
            .filter(|(_, is_bad)| *is_bad == Some(true))
            .map(|(check, _)| check)
    }

    /// Whether a check finds the call bad; `None` if it does not apply.
    fn result(
        &mut self,
        check: RolloutCheck,
        arm: Arm,
        call: &Observation,
        settings: &CheckSettings,
    ) -> Option<bool> {
        let answer = if let Outcome::Complete(_, answer) = call.outcome { Some(answer) } else { None };
        let latency = |slack: Duration| (slack.as_secs_f64(), settings.max_latency_percent);
        match check {
            RolloutCheck::Failures => match call.outcome {
                Outcome::Replaced | Outcome::Failed => Some(true),
                Outcome::Abandoned(_) => (call.has_failed_attempt || self.is_hung(call)).then_some(true),
                Outcome::Stopped(_) | Outcome::Cut(_) | Outcome::Complete(..) => {
                    Some(call.has_failed_attempt)
                }
            },
            RolloutCheck::CutStreams => {
                let is_cut = matches!(call.outcome, Outcome::Cut(_));
                (is_cut || (call.is_stream && answer.is_some())).then_some(is_cut)
            }
            RolloutCheck::FirstByte => {
                let threshold = if call.is_stream { &mut self.first_event } else { &mut self.whole_response };
                match call.outcome {
                    Outcome::Replaced | Outcome::Failed => None,
                    // The first byte would have come later still.
                    Outcome::Abandoned(waited) => {
                        compare(&mut { *threshold }, arm, waited.as_secs_f64(), latency(FIRST_BYTE_SLACK))
                            .filter(|is_late| *is_late)
                    }
                    Outcome::Stopped(after) | Outcome::Cut(after) | Outcome::Complete(after, _) => {
                        compare(threshold, arm, after.as_secs_f64(), latency(FIRST_BYTE_SLACK))
                    }
                }
            }
            RolloutCheck::OutputSpeed => compare(
                &mut self.time_per_token,
                arm,
                answer?.time_per_token?.as_secs_f64(),
                latency(TOKEN_SLACK),
            ),
            RolloutCheck::Cost => {
                compare(&mut self.cost, arm, answer?.cost?.0 as f64, (0.0, settings.max_cost_percent))
            }
            RolloutCheck::EmptyAnswers => answer?.is_empty,
            RolloutCheck::TruncatedAnswers => answer?.is_truncated,
            RolloutCheck::MalformedToolCalls => answer?.has_malformed_tool_call,
        }
    }

    fn is_hung(&self, call: &Observation) -> bool {
        let Outcome::Abandoned(waited) = call.outcome else { return false };
        let threshold = if call.is_stream { self.first_event } else { self.whole_response };
        waited >= HUNG_AFTER.0 && threshold.is_exceeded_by(waited.as_secs_f64() / HUNG_AFTER.1) == Some(true)
    }

    fn update_outage(&mut self, arm: Arm, call: &Observation) {
        let is_lost = match call.outcome {
            Outcome::Replaced | Outcome::Cut(_) => true,
            // A call that the baseline could not serve either says nothing about the canary.
            Outcome::Failed if arm == Arm::Canary => return,
            Outcome::Failed => true,
            Outcome::Abandoned(_) if self.is_hung(call) => true,
            Outcome::Abandoned(_) => return,
            Outcome::Stopped(_) | Outcome::Complete(..) => false,
        };
        let score = match arm {
            Arm::Baseline => &mut self.baseline_outage,
            Arm::Canary => &mut self.canary_outage,
        };
        *score = if is_lost { score.saturating_add(2).min(OUTAGE_SCORE) } else { score.saturating_sub(1) };
        // Losses during the baseline's own outage must not count once that has ended.
        if self.baseline_outage >= OUTAGE_SCORE / 2 {
            self.canary_outage = 0;
        }
    }

    fn count(&mut self, Assignment { arm, user, .. }: Assignment, results: &[Option<bool>; CHECKS]) {
        if results.iter().all(Option::is_none) {
            return;
        }
        let counts = match arm {
            Arm::Baseline => &mut self.counts.baseline,
            Arm::Canary => &mut self.counts.canary,
        };
        let mut weight = self.users.0.remove(&user).unwrap_or_default();
        weight.attempts = weight.attempts.saturating_add(1);
        counts.users += u64::from(weight.attempts == 1);
        counts.credited += u64::from(weight.attempts <= MAX_CREDITED_PER_USER);
        let is_tested = weight.attempts <= MAX_TESTED_PER_USER;
        let checks = RolloutCheck::ALL.into_iter().zip(&mut counts.checks).zip(&mut weight.events);
        for (((check, counts), used), is_bad) in checks.zip(results) {
            let Some(is_bad) = *is_bad else { continue };
            counts.attempts += 1;
            counts.events += u64::from(is_bad);
            if *used < event_cap(check) && (is_tested || check != RolloutCheck::Failures) {
                *used += u8::from(is_bad);
                counts.capped_attempts += 1;
                counts.capped_events += u64::from(is_bad);
                counts.event_users |= u128::from(is_bad) << (user >> 57);
            }
        }
        self.users.0.insert(user, weight);
    }
}

/// Whether `value` is above the baseline's threshold. The canary's value is first reduced by its tolerance.
fn compare(threshold: &mut Threshold, arm: Arm, value: f64, (slack, percent): (f64, u32)) -> Option<bool> {
    match arm {
        Arm::Canary => threshold.is_exceeded_by((value - slack) * 100.0 / f64::from(percent.max(1))),
        Arm::Baseline => {
            let is_bad = threshold.is_exceeded_by(value);
            threshold.add(value);
            is_bad
        }
    }
}
