//! Sums all edges' outcomes into episodes of failure.
//!
//! An episode is measured in requests rather than in time, so that it works at any rate, and lasts while failover
//! keeps requests away.

use std::time::Duration;

use base::{Code, Mono, Name, SharedMap};
use wire::regions::{FailureSample, OutcomeCounts, OutcomeSubject};

/// Maximum subjects that have answered. Half as many others can have an episode, because clients can invent names.
const MAX_SUBJECTS: usize = 8_192;
/// The weight, in requests, that earlier outcomes keep beside a report of one request.
const WINDOW: f64 = 20.0;
/// Three failures. Weights are not whole.
const MIN_FAILURES: f64 = 2.5;
const MIN_FAILED_SHARE: f64 = 0.2;
/// An episode ends with this many answers in a row, or with one that comes this long after the last failure.
const RECOVERY_ANSWERS: u32 = 10;
const RECOVERY_TIME: Duration = Duration::from_secs(30);
/// An episode without requests ends after this long, which exceeds the longest suspension of a provider's key.
const EPISODE_TTL: Duration = Duration::from_secs(660);
/// How long a subject is known to have answered.
const ANSWER_TTL: Duration = Duration::from_secs(86_400);
/// Failures count as going on for three times their interval, and at least this long.
const MIN_ONGOING: Duration = Duration::from_secs(5);

/// The recent outcomes of all subjects. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct RecentOutcomes {
    answers: SharedMap<OutcomeSubject, AnswerSpan>,
    episodes: SharedMap<OutcomeSubject, FailureEpisode>,
}

/// The times of a subject's first and last answer.
#[derive(Clone, Copy, Debug)]
pub struct AnswerSpan {
    pub first: Mono,
    pub last: Mono,
}

/// The outcomes of one subject since it began to fail.
#[derive(Clone, Debug)]
pub struct FailureEpisode {
    pub since: Mono,
    pub answers_before: Option<AnswerSpan>,
    /// The most telling failure.
    pub sample: FailureSample,
    /// The time, code and reporting edge of the last failure.
    pub failed_at: Mono,
    pub code: Code,
    pub edge: Name,
    pub answers_in_a_row: u32,
    pub failures_in_a_row: u32,
    /// The longest recent time between two reports of failures.
    interval: Duration,
    requests: f64,
    failed: f64,
    refused: f64,
}

impl RecentOutcomes {
    pub(super) fn record(&mut self, edge: &Name, subject: OutcomeSubject, counts: &OutcomeCounts, now: Mono) {
        let mut answers = self.answers.get(&subject).copied();
        if counts.answered > 0 && (answers.is_some() || self.answers.len() < MAX_SUBJECTS) {
            let span = AnswerSpan { first: answers.map_or(now, |span| span.first), last: now };
            self.answers.insert(subject.clone(), span);
            answers = Some(span);
        }
        let begin = |sample: &FailureSample| {
            let has_room =
                answers.is_some() || (!sample.is_refusal() && self.episodes.len() < MAX_SUBJECTS / 2);
            has_room.then(|| FailureEpisode::begin(edge, sample, answers, now))
        };
        let known = self.episodes.get(&subject).cloned();
        let Some(mut episode) = known.or_else(|| counts.sample.as_ref().and_then(begin)) else { return };
        episode.add(edge, counts, now);
        if episode.has_recovered(now) {
            self.episodes.remove(&subject);
        } else {
            self.episodes.insert(subject, episode);
        }
    }

    pub(super) fn prune(&mut self, now: Mono) {
        for (subject, _span) in self.answers.clone().iter().filter(|(_, span)| now >= span.last + ANSWER_TTL)
        {
            self.answers.remove(subject);
        }
        for (subject, _) in self.episodes.clone().iter().filter(|(_, one)| now >= one.failed_at + EPISODE_TTL)
        {
            self.episodes.remove(subject);
        }
    }

    pub fn episodes(&self) -> impl Iterator<Item = (&OutcomeSubject, &FailureEpisode)> {
        self.episodes.iter()
    }

    pub fn last_answer(&self, subject: &OutcomeSubject) -> Option<Mono> {
        self.answers.get(subject).map(|span| span.last)
    }
}

impl FailureEpisode {
    fn begin(edge: &Name, sample: &FailureSample, answers_before: Option<AnswerSpan>, now: Mono) -> Self {
        Self {
            since: now,
            answers_before,
            sample: sample.clone(),
            failed_at: now,
            code: sample.code,
            edge: edge.clone(),
            answers_in_a_row: 0,
            failures_in_a_row: 0,
            interval: Duration::ZERO,
            requests: 0.0,
            failed: 0.0,
            refused: 0.0,
        }
    }

    fn add(&mut self, edge: &Name, counts: &OutcomeCounts, now: Mono) {
        let [answered, failed, refused] = [counts.answered, counts.failed, counts.refused].map(f64::from);
        let requests = answered + failed + refused;
        // A busy edge's report must not outweigh those of the others.
        let kept = (WINDOW * requests.max(1.0).sqrt() / self.requests).min(1.0);
        self.requests = self.requests * kept + requests;
        self.failed = self.failed * kept + failed;
        self.refused = self.refused * kept + refused;
        self.answers_in_a_row = self.answers_in_a_row.saturating_add(counts.answered);
        self.failures_in_a_row =
            if counts.answered > 0 { 0 } else { self.failures_in_a_row.saturating_add(counts.failed) };
        let Some(sample) = &counts.sample else { return };
        if sample.supersedes(&self.sample) {
            self.sample.clone_from(sample);
        }
        self.answers_in_a_row = 0;
        self.interval = now.since(self.failed_at).max(self.interval / 2);
        self.failed_at = now;
        self.code = sample.code;
        self.edge.clone_from(edge);
    }

    fn has_recovered(&self, now: Mono) -> bool {
        let quiet = now.since(self.failed_at);
        self.failed + self.refused < self.requests * MIN_FAILED_SHARE / 2.0
            || (self.answers_in_a_row >= RECOVERY_ANSWERS && quiet >= MIN_ONGOING)
            || (self.answers_in_a_row > 0 && quiet >= RECOVERY_TIME)
    }

    /// The percentage of recent requests that failed, if those are many.
    pub fn failed_percent(&self) -> Option<f64> {
        self.percent(self.failed)
    }

    /// The same with the refused requests.
    pub fn unserved_percent(&self) -> Option<f64> {
        self.percent(self.failed + self.refused)
    }

    fn percent(&self, count: f64) -> Option<f64> {
        (count >= MIN_FAILURES.max(self.requests * MIN_FAILED_SHARE)).then(|| count / self.requests * 100.0)
    }

    /// Whether the next failure is not yet overdue.
    pub fn is_ongoing(&self, now: Mono) -> bool {
        now < self.failed_at + self.interval.saturating_mul(3).max(MIN_ONGOING)
    }
}
