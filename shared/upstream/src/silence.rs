//! Detects an upstream that accepts calls and answers none.
//!
//! Long thinking looks the same, so a silence only asks for a probe of one token, and any answer ends it. A probe that
//! stays unanswered opens the breaker. The silence that asks for a probe is twice the longest recent one, which keeps
//! probes rare. Without a probe, three calls must be given up or wait far longer than a slow, healthy server would take.

use std::time::Duration;

use base::{Code, Mono, TenantName, Tokens};

use crate::{CircuitBreaker, TripReason};

/// The least silence that is a verdict without an unanswered probe, or that takes calls from a replica.
pub const VERDICT_SILENCE: Duration = Duration::from_secs(30);
/// The bounds of the silence that asks for a probe.
const MIN_PATIENCE: Duration = Duration::from_secs(3);
const MAX_PATIENCE: Duration = Duration::from_secs(60);
/// With each answer, so that the patience halves in ten.
const PATIENCE_DECAY: f64 = 0.933;
/// A second probe follows an unanswered one, which may be late by chance.
const SECOND_PROBE: Duration = Duration::from_secs(2);
/// A client that leaves sooner says nothing about the upstream.
const MIN_ABANDONED: Duration = Duration::from_millis(900);
/// A verdict is no longer reported once calls have not asked for its probe for this long.
const REPORT_TTL: Duration = Duration::from_secs(600);

/// The evidence on whether one upstream hangs, and the verdict.
#[derive(Clone, Debug, Default)]
pub struct SilenceDetector {
    breaker: CircuitBreaker,
    silence: Option<Silence>,
    patience: Duration,
    answers: u64,
}

/// The calls that were sent since the last answer, and have not failed.
#[derive(Clone, Debug)]
struct Silence {
    since: Mono,
    calls: u32,
    /// Their tenant, if it is one. Its own input may be the cause.
    tenant: Option<TenantName>,
    /// The first times at which they are overdue, in order.
    overdue: [Mono; 3],
    next_probe: Mono,
    is_probe_taken: bool,
    /// The start of the first unanswered probe, and when that becomes a verdict.
    probed: Option<(Mono, Mono)>,
}

/// The longest that a slow, healthy server would take until a call's first content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallWork(Duration);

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
    began: Mono,
    overdue: Mono,
    answers: u64,
}

impl CallWork {
    /// A call that `responds_early` has content once its input is read; another only after all its output.
    pub const fn new(responds_early: bool, input: Tokens, reasons: bool) -> Self {
        let seconds = match (reasons, responds_early) {
            (true, _) => 600,
            (false, false) => 120,
            (false, true) => 30,
        };
        Self(Duration::from_secs(seconds + input.0 / 5_000))
    }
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

impl SilenceDetector {
    /// Whether a call of `tenant` should use the upstream only if nothing else serves it.
    pub fn is_avoided_by(&mut self, tenant: &TenantName, now: Mono) -> bool {
        self.judge(now);
        let sole = self.silence.as_ref().and_then(|silence| silence.tenant.as_ref());
        self.breaker.tripped() == Some(TripReason::Hung)
            || (self.breaker.blocks_until(now).is_some() && sole.is_none_or(|sole| sole == tenant))
    }

    /// The length of a silence that is a verdict, for operators.
    pub fn silence(&self, now: Mono) -> Option<Duration> {
        let silence = self.silence.as_ref()?;
        let (_reason, due) = self.verdict_due()?;
        (due..self.breaker.next_probe().unwrap_or(due) + REPORT_TTL)
            .contains(&now)
            .then(|| now.since(silence.since))
    }

    /// The start of the first probe since the last answer.
    pub fn probed(&self) -> Option<Mono> {
        Some(self.silence.as_ref()?.probed?.0)
    }

    /// Registers a call that is being sent. Without probes, it is the one test of a half-open breaker.
    pub fn begin(&mut self, tenant: &TenantName, work: CallWork, now: Mono) -> SilenceTicket {
        if self.breaker.tripped() == Some(TripReason::Silent) && self.breaker.blocks_until(now).is_none() {
            self.breaker.open(TripReason::Silent, now, u64::MAX);
        }
        let next_probe = now + self.patience.max(MIN_PATIENCE);
        let silence = self.silence.get_or_insert_with(|| Silence {
            since: now,
            calls: 0,
            tenant: Some(tenant.clone()),
            overdue: [Mono::FAR; 3],
            next_probe,
            is_probe_taken: false,
            probed: None,
        });
        silence.calls = silence.calls.saturating_add(1);
        silence.tenant.take_if(|sole| sole != tenant);
        silence.replace_overdue(Mono::FAR, now + work.0);
        SilenceTicket { began: now, overdue: now + work.0, answers: self.answers }
    }

    /// Records the end of a call's wait.
    pub fn end(&mut self, ticket: SilenceTicket, outcome: WaitOutcome, now: Mono) {
        if outcome == WaitOutcome::Answered {
            return self.record_answer(now);
        }
        let Some(silence) = self.silence.as_mut().filter(|_| ticket.answers == self.answers) else { return };
        if outcome == WaitOutcome::Abandoned && now >= ticket.began + MIN_ABANDONED {
            return silence.replace_overdue(ticket.overdue, now.min(ticket.overdue));
        }
        silence.replace_overdue(ticket.overdue, Mono::FAR);
        silence.calls = silence.calls.saturating_sub(1);
        if silence.calls == 0 {
            self.silence = None;
            self.breaker.close(now);
        }
    }

    /// Records an answer to any call or probe.
    pub fn record_answer(&mut self, now: Mono) {
        // An outage must not become the usual silence.
        let usual = self.silence.take().filter(|_| self.breaker.is_closed());
        let usual = usual.map_or(Duration::ZERO, |silence| now.since(silence.since));
        self.patience = self.patience.mul_f64(PATIENCE_DECAY).max(usual * 2).min(MAX_PATIENCE);
        self.answers = self.answers.wrapping_add(1);
        self.breaker.close(now);
    }

    /// Whether a probe is due within `lead`.
    pub fn is_probe_due(&self, lead: Duration, now: Mono) -> bool {
        match self.breaker.tripped() {
            Some(TripReason::Hung) => self.breaker.blocks_until(now).is_none(),
            Some(_) | None => self.silence.as_ref().is_some_and(|silence| silence.next_probe <= now + lead),
        }
    }

    /// If so, returns when to send it, and schedules the next.
    pub fn take_probe(&mut self, lead: Duration, now: Mono) -> Option<Mono> {
        self.judge(now);
        if !self.is_probe_due(lead, now) {
            return None;
        }
        if self.breaker.tripped() == Some(TripReason::Hung) {
            self.breaker.open(TripReason::Hung, now, u64::MAX);
            return Some(now);
        }
        let silence = self.silence.as_mut()?;
        let at = silence.next_probe.max(now);
        silence.next_probe = at + if silence.is_probe_taken { MAX_PATIENCE } else { SECOND_PROBE };
        silence.is_probe_taken = true;
        Some(at)
    }

    /// Registers a probe that is late after `timeout`, unless the silence that asked for it at `asked` has ended.
    pub fn begin_probe(&mut self, asked: Mono, timeout: Duration, now: Mono) -> bool {
        let Some(silence) = self.silence.as_mut().filter(|silence| silence.since <= asked) else {
            return false;
        };
        silence.probed.get_or_insert((now, now + timeout));
        true
    }

    /// Records the end of a probe. One that fails, or cannot be sent, shows no hang.
    pub fn end_probe(&mut self, outcome: WaitOutcome, now: Mono) {
        match (outcome, &mut self.silence) {
            (WaitOutcome::Answered, _) => self.record_answer(now),
            (WaitOutcome::Failed, Some(silence)) => {
                silence.probed = None;
                silence.next_probe = now + now.since(silence.since).clamp(MIN_PATIENCE, MAX_PATIENCE);
                if self.breaker.tripped() == Some(TripReason::Hung) {
                    self.breaker.close(now);
                }
            }
            (WaitOutcome::Failed, None) | (WaitOutcome::Abandoned, _) => {}
        }
    }

    fn judge(&mut self, now: Mono) {
        if let Some((reason, due)) = self.verdict_due()
            && now >= due
            && self.breaker.tripped() != Some(reason)
        {
            self.breaker.open(reason, now, u64::MAX);
        }
    }

    /// The verdict that the silence leads to, and its time.
    fn verdict_due(&self) -> Option<(TripReason, Mono)> {
        let Silence { since, overdue: [.., third], probed, .. } = *self.silence.as_ref()?;
        Some(match probed {
            Some((_first, verdict)) => (TripReason::Hung, verdict),
            None => (TripReason::Silent, third.max(since + VERDICT_SILENCE.max(self.patience * 2))),
        })
    }
}

impl Silence {
    fn replace_overdue(&mut self, old: Mono, new: Mono) {
        let [.., last] = self.overdue;
        let (old, new) = if self.overdue.contains(&old) { (old, new) } else { (last, new.min(last)) };
        self.overdue.iter_mut().filter(|time| **time == old).take(1).for_each(|time| *time = new);
        self.overdue.sort_unstable();
    }
}
