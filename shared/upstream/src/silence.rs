//! An accrual failure detector for an upstream that accepts calls and answers none.
//!
//! Each call that was sent since the last answer is evidence: the negative logarithm of the chance that a healthy
//! upstream leaves it unanswered for so long. Enough evidence makes the upstream suspect, and any answer clears it. A
//! suspect upstream is avoided by new calls, except for an occasional trial.

mod times;

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Code, Mono, TenantName};

use crate::AffinityId;
use times::AnswerTimes;
pub use times::CallWork;

/// The silence after which a call may be taken from an upstream, given further evidence.
pub const VERDICT_SILENCE: Duration = Duration::from_secs(30);
/// A shorter silence is never suspect.
const MIN_SILENCE: Duration = Duration::from_secs(5);
/// The evidence that makes an upstream suspect: a chance of 1 in 60,000. Chosen with `tests/it/silence.rs`.
const THRESHOLD: f64 = 11.0;
/// The limit on one call's evidence, so that three calls are needed.
const MAX_CALL_EVIDENCE: f64 = 3.8;
/// The limit on another tenant's evidence, whose own input may be the cause, so that two are needed.
const MAX_TENANT_EVIDENCE: f64 = 6.0;
/// A tenant's calls that start this close together are often alike, so they count as one while they are open.
const BURST: Duration = Duration::from_millis(500);
/// The unanswered calls that are kept, in all and of one tenant. The oldest are the best evidence.
const MAX_CALLS: usize = 96;
const MAX_TENANT_CALLS: usize = 32;
/// The pause between trials is half of the silence so far, up to this.
const MAX_TRIAL_PAUSE: Duration = Duration::from_secs(20);
/// Calls that are diverted between two trials, unless [`IDLE_TRIAL_PAUSE`] passes first.
const MIN_DIVERTED: u32 = 3;
const IDLE_TRIAL_PAUSE: Duration = Duration::from_secs(300);
/// The least time that a trial waits.
const MIN_TRIAL_WAIT: Duration = Duration::from_secs(3);

/// Tracks the unanswered calls and the usual answer times of one upstream.
#[derive(Clone, Debug, Default)]
pub struct SilenceDetector {
    /// Of calls that respond once their input is read, and of the others.
    early: AnswerTimes,
    whole: AnswerTimes,
    /// Calls that were sent since the last answer, oldest first.
    unanswered: Vec<UnansweredCall>,
    /// Counts the answers.
    generation: u64,
    last_sent: Mono,
    /// Calls that were diverted since then.
    diverted: u32,
    trials: u32,
}

/// The routing advice for a new call to an upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspicion {
    /// Use it as usual.
    None,
    /// Use it only if nothing else serves the call.
    Avoid,
    /// It is suspect, and this call may test it.
    Trial,
}

/// How a call's wait for its first content ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitOutcome {
    Answered,
    /// The call's client disconnected, or a timeout expired.
    Abandoned,
    /// An error, which a server can send while its engine hangs.
    Failed,
}

/// A call that waits for its first content. Return it with [`SilenceDetector::end`], whatever the outcome.
#[derive(Debug)]
pub struct SilenceTicket {
    call: UnansweredCall,
    generation: u64,
    is_listed: bool,
    trial_deadline: Option<Mono>,
}

/// A call that counts as evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct UnansweredCall {
    tenant: AffinityId,
    work: CallWork,
    began: Mono,
    abandoned: Option<Mono>,
}

impl WaitOutcome {
    /// The outcome of an attempt that ended with this error, or with none.
    pub const fn of(error: Option<Code>) -> Self {
        match error {
            None => Self::Answered,
            Some(Code::UpstreamTimeout | Code::DeadlineExceeded) => Self::Abandoned,
            Some(_) => Self::Failed,
        }
    }
}

impl SilenceTicket {
    /// Of a trial: when it should move to another upstream, if this one is still suspect.
    pub const fn trial_deadline(&self) -> Option<Mono> {
        self.trial_deadline
    }
}

impl SilenceDetector {
    /// The advice for a new call of `tenant`.
    pub fn suspicion(&self, tenant: &TenantName, now: Mono) -> Suspicion {
        let Some(since) = self.suspect_since(Some(tenant), now) else { return Suspicion::None };
        let pause = (now.since(since) / 2).clamp(MIN_SILENCE, MAX_TRIAL_PAUSE);
        let pause = if self.diverted < MIN_DIVERTED { IDLE_TRIAL_PAUSE } else { pause };
        if now < self.last_sent + pause { Suspicion::Avoid } else { Suspicion::Trial }
    }

    /// The length of a suspect silence, for operators. It is no longer reported once calls have stopped testing it.
    pub fn silence(&self, now: Mono) -> Option<Duration> {
        let since = self.suspect_since(None, now)?;
        (now < self.last_sent + IDLE_TRIAL_PAUSE * 2).then(|| now.since(since))
    }

    /// Whether any call has waited unusually long, which is enough reason for a probe.
    pub fn has_overdue_call(&self, now: Mono) -> bool {
        self.unanswered.iter().any(|call| now >= call.began + MIN_SILENCE && self.is_late(call, now))
    }

    /// Counts a call that avoided the upstream.
    pub const fn record_diverted(&mut self) {
        self.diverted = self.diverted.saturating_add(1);
    }

    /// Registers a call that is being sent.
    pub fn begin(&mut self, tenant: &TenantName, work: CallWork, now: Mono) -> SilenceTicket {
        let trial_deadline = self.suspect_since(Some(tenant), now).map(|since| {
            self.trials = self.trials.saturating_add(1);
            // Waits of 1, 2, 1, 4, 1, 2, 1, 8, … units are mostly short, and still find an upstream that has become slow.
            let unit = self.times(work).longest(work).saturating_mul(2).max(MIN_TRIAL_WAIT);
            (now + unit.saturating_mul(1 << self.trials.trailing_zeros())).max(since + VERDICT_SILENCE)
        });
        (self.last_sent, self.diverted) = (now, 0);
        self.times_mut(work).begin();
        let call = UnansweredCall { tenant: tenant_id(tenant), work, began: now, abandoned: None };
        let is_burst = self.calls_of(call.tenant).any(|other| now < other.began + BURST);
        let is_listed = !is_burst && self.list(call);
        SilenceTicket { call, generation: self.generation, is_listed, trial_deadline }
    }

    /// Records the end of a call's wait.
    pub fn end(&mut self, ticket: SilenceTicket, outcome: WaitOutcome, now: Mono) {
        let SilenceTicket { call, generation, is_listed, .. } = ticket;
        let is_overtaken = generation != self.generation;
        self.times_mut(call.work).end(is_overtaken);
        if is_listed && !is_overtaken {
            self.unanswered.retain(|other| *other != call);
        }
        let abandoned = UnansweredCall { abandoned: Some(now), ..call };
        match outcome {
            WaitOutcome::Answered => {
                self.record_answer();
                self.learn(call, now);
            }
            WaitOutcome::Abandoned if !self.is_late(&abandoned, now) => {}
            // The upstream works, so its answers can take longer than clients wait.
            WaitOutcome::Abandoned if is_overtaken => self.learn(call, now),
            WaitOutcome::Abandoned => {
                self.list(abandoned);
            }
            WaitOutcome::Failed => {}
        }
    }

    /// Records an answer whose time says nothing about those of clients' calls, such as a probe's.
    pub fn record_answer(&mut self) {
        // Only one is learned, so that an outage does not become the usual time.
        if let Some((call, at)) = self.unanswered.iter().find_map(|call| Some((*call, call.abandoned?))) {
            self.learn(call, at);
        }
        self.unanswered.clear();
        self.generation = self.generation.wrapping_add(1);
        self.trials = 0;
        self.early.mark_overtaken();
        self.whole.mark_overtaken();
    }

    /// The start of the silence, if it is suspect. Without a `tenant`, every tenant's evidence counts in full.
    fn suspect_since(&self, tenant: Option<&TenantName>, now: Mono) -> Option<Mono> {
        let since = self.unanswered.first().map(|call| call.began).filter(|at| now >= *at + MIN_SILENCE)?;
        let own = tenant.map(tenant_id);
        let mut sums = BTreeMap::<_, f64>::new();
        let mut total = 0.0;
        let is_enough = self.unanswered.iter().any(|call| {
            let sum = sums.entry(call.tenant).or_default();
            let limit = if own.is_none_or(|own| call.tenant == own) { f64::MAX } else { MAX_TENANT_EVIDENCE };
            let chance = self.times(call.work).chance(call.work, call.waited(now), call.abandoned.is_some());
            let evidence = (-chance.ln()).min(MAX_CALL_EVIDENCE);
            total += evidence.min((limit - *sum).max(0.0));
            *sum += evidence;
            total >= THRESHOLD
        });
        is_enough.then_some(since)
    }

    fn is_late(&self, call: &UnansweredCall, now: Mono) -> bool {
        self.times(call.work).is_late(call.work, call.waited(now), call.abandoned.is_some())
    }

    /// Adds a call to the evidence. Returns whether there was room.
    fn list(&mut self, call: UnansweredCall) -> bool {
        let fits = self.unanswered.len() < MAX_CALLS && self.calls_of(call.tenant).count() < MAX_TENANT_CALLS;
        if fits {
            self.unanswered.insert(self.unanswered.partition_point(|other| other.began <= call.began), call);
        }
        fits
    }

    fn calls_of(&self, tenant: AffinityId) -> impl Iterator<Item = &UnansweredCall> {
        self.unanswered.iter().filter(move |call| call.tenant == tenant)
    }

    fn learn(&mut self, call: UnansweredCall, now: Mono) {
        self.times_mut(call.work).learn(call.work, call.waited(now));
    }

    const fn times(&self, work: CallWork) -> &AnswerTimes {
        if work.responds_early { &self.early } else { &self.whole }
    }

    const fn times_mut(&mut self, work: CallWork) -> &mut AnswerTimes {
        if work.responds_early { &mut self.early } else { &mut self.whole }
    }
}

impl UnansweredCall {
    fn waited(&self, now: Mono) -> Duration {
        self.abandoned.unwrap_or(now).since(self.began)
    }
}

fn tenant_id(tenant: &TenantName) -> AffinityId {
    AffinityId::of(&[tenant.as_str()])
}
