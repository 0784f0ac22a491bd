//! Finds a replica that hangs, and reports one that is slow.
//!
//! An overdue call causes a probe. While that is unanswered, or the [`SilenceDetector`] is suspicious, new calls prefer
//! other replicas. A full server looks the same, so more is needed to eject the replica and move its calls: it reports
//! sleep, its metrics show no work, or its process has stopped.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Tokens, Usage};
use runtime::{Host, Lock};
use tokio::sync::Notify;
use upstream::{
    CallWork, EngineActivity, SilenceDetector, SilenceTicket, SlowdownDetector, Suspicion, TripReason,
    VERDICT_SILENCE, WaitOutcome,
};
use wire::call::{CallHead, ServeAt};
use wire::regions::ReplicaDelay;

use crate::pool::EgressState;
use crate::pool::instance::{UpstreamInstance, jitter};

/// The evidence on whether one replica hangs.
#[derive(Debug, Default)]
pub(super) struct ReplicaSilence {
    /// No other lock is taken under it.
    state: Lock<SilenceState>,
    /// Wakes the calls that have no content yet.
    verdict: Notify,
}

/// The mutable part of a [`ReplicaSilence`].
#[derive(Debug, Default)]
struct SilenceState {
    detector: SilenceDetector,
    slowdown: SlowdownDetector,
    activity: EngineActivity,
    /// The start of the first probe since the last answer.
    probed: Option<Mono>,
    /// Since when the server has not even answered `/v1/models`.
    stopped: Option<Mono>,
}

/// A client's call that waits at a replica for its first content. Dropping it records the outcome.
pub(crate) struct ContentWait<'a> {
    host: &'a Host,
    instance: &'a UpstreamInstance,
    call: &'a CallHead,
    ticket: Option<SilenceTicket>,
    outcome: WaitOutcome,
}

impl<'a> ContentWait<'a> {
    pub(crate) fn begin(
        host: &'a Host,
        instance: &'a UpstreamInstance,
        call: &'a CallHead,
        now: Mono,
    ) -> Self {
        let ticket = is_watched(call).then(|| {
            // A probe settles a doubt at no cost, so no time is assumed for the output.
            let max_output = instance.has_probe().then_some(Tokens(0));
            let reasons = instance.spec.profile.traits.reasons_by_default == Some(true);
            let work = CallWork::new(call.responds_early(), call.input, max_output, reasons);
            instance.silence().state.lock().detector.begin(&call.tenant, work, now)
        });
        Self { host, instance, call, ticket, outcome: WaitOutcome::Abandoned }
    }

    /// Waits until the call should leave the replica: after a verdict, or as a trial that `can_move` and has failed.
    pub(crate) async fn until_hung(&self, can_move: impl Fn() -> bool) {
        let Some(ticket) = &self.ticket else { return pending().await };
        let verdict = &self.instance.silence().verdict;
        if let Some(deadline) = ticket.trial_deadline() {
            let wait = self.host.timeout(deadline.since(self.host.now()), verdict.notified());
            let is_suspect = || self.instance.suspicion(self.call, self.host.now()) != Suspicion::None;
            if Box::pin(wait).await.is_ok() || (!self.instance.has_probe() && is_suspect() && can_move()) {
                return;
            }
        }
        verdict.notified().await;
    }

    pub(crate) fn end(mut self, outcome: WaitOutcome) {
        self.outcome = outcome;
    }
}

impl Drop for ContentWait<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket.take() else { return };
        let mut state = self.instance.silence().state.lock();
        state.detector.end(ticket, self.outcome, self.host.now());
        if self.outcome == WaitOutcome::Answered {
            state.clear();
        }
    }
}

impl SilenceState {
    const fn clear(&mut self) {
        (self.probed, self.stopped) = (None, None);
        self.activity.record_answer();
    }
}

impl crate::Egress {
    /// Returns the replicas that are slow or have stopped answering.
    pub fn delays(&self) -> Vec<ReplicaDelay> {
        let now = self.shared.host.now();
        let groups = self.shared.groups.load();
        groups.values().flat_map(|group| &group.instances).filter_map(|member| member.delay(now)).collect()
    }
}

impl UpstreamInstance {
    fn delay(&self, now: Mono) -> Option<ReplicaDelay> {
        // A slow replica is silent between its answers.
        let is_long = |silence: &Duration| *silence >= VERDICT_SILENCE / 2;
        let silence = if self.has_probe() {
            self.probe_delay(now)
        } else {
            self.silence().state.lock().detector.silence(now)
        };
        let silence = silence.filter(is_long);
        let slowdown = self.silence().state.lock().slowdown.verdict(now);
        let delay = silence.or_else(|| slowdown.filter(|_| !self.loads_on_demand()))?;
        Some(ReplicaDelay {
            model: self.spec.model.clone(),
            replica: self.spec.name.clone(),
            delay_ms: u32::try_from(delay.as_millis()).unwrap_or(u32::MAX),
            is_silent: silence.is_some(),
        })
    }

    /// Records the time of a client's answer. Only tokens tell how much work it was.
    pub(super) fn time_answer(&self, took: Duration, usage: &Usage, now: Mono) {
        if self.spec.at == ServeAt::Replicas && usage.input > Tokens(0) {
            self.silence().state.lock().slowdown.record_answer(took, usage, self.slow_limit(), now);
        }
    }

    pub(super) fn time_probe(&self, began: Mono, now: Mono) {
        self.silence().state.lock().slowdown.record_probe(now.since(began), self.slow_limit(), now);
    }

    fn slow_limit(&self) -> Duration {
        Duration::from_millis(self.spec.serving.slow_ms.into())
    }

    /// The advice for a new call. No client's call tests a replica whose probe is late.
    pub(super) fn suspicion(&self, call: &CallHead, now: Mono) -> Suspicion {
        if self.probe_delay(now).is_some() {
            return Suspicion::Avoid;
        }
        let state = self.silence().state.lock();
        if state.activity.is_asleep() {
            Suspicion::Avoid
        } else {
            state.detector.suspicion(&call.tenant, now)
        }
    }

    pub(super) fn record_diverted(&self) {
        self.silence().state.lock().detector.record_diverted();
    }

    /// For how long probes have been unanswered, if that exceeds `slow_ms`.
    pub(super) fn probe_delay(&self, now: Mono) -> Option<Duration> {
        let delay = now.since(self.silence().state.lock().probed?);
        (delay > self.slow_limit() && self.has_probe()).then_some(delay)
    }

    /// Whether silence calls for a probe, although the replica may be busy.
    pub(super) fn needs_probe(&self, now: Mono) -> bool {
        let state = self.silence().state.lock();
        state.probed.is_some() || state.detector.has_overdue_call(now)
    }

    pub(super) fn begin_probe(&self, now: Mono) {
        self.silence().state.lock().probed.get_or_insert(now);
    }

    pub(super) fn end_probe(&self, outcome: WaitOutcome) {
        let mut state = self.silence().state.lock();
        match outcome {
            WaitOutcome::Answered => {
                state.detector.record_answer();
                state.clear();
            }
            WaitOutcome::Failed => (state.probed, state.stopped) = (None, None),
            WaitOutcome::Abandoned => {}
        }
    }

    /// Judges the replica by its metrics `page`, which lists `calls` requests.
    pub(super) fn observe_activity(&self, page: &str, calls: Option<u32>, now: Mono) {
        let mut state = self.silence().state.lock();
        state.activity.observe(page, calls, now);
        let is_asleep = state.activity.is_asleep();
        let is_stuck = state.probed.is_some_and(|since| state.activity.idle_after(since) >= VERDICT_SILENCE);
        drop(state);
        if is_asleep {
            self.eject_and_move_calls(TripReason::Asleep, now);
        } else if is_stuck && self.has_probe() {
            self.eject_and_move_calls(TripReason::Hung, now);
        }
    }

    fn eject_and_move_calls(&self, reason: TripReason, now: Mono) {
        if let Some(breaker) = self.balancer().lock().breaker(self.index())
            && (breaker.traffic_share(now) > 0.0 || breaker.is_open_for_slowness())
        {
            breaker.open(reason, now, jitter(now));
            tracing::warn!(upstream = %self.spec.name, model = %self.spec.model, why = reason.as_str(), "circuit breaker opened");
        }
        self.silence().verdict.notify_waiters();
    }
}

impl EgressState {
    /// After an unanswered probe, checks whether the server's process runs. Only servers that are known to answer
    /// `/v1/models` under any load are judged.
    pub(super) async fn check_process(self: &Arc<Self>, member: &UpstreamInstance) {
        let asked = self.host.now();
        if member.probe_delay(asked).is_none() || !member.server().lock().answers_while_busy {
            return;
        }
        let listed = self.list_models(&member.spec).await;
        let now = self.host.now();
        let mut state = member.silence().state.lock();
        let is_stopped = state.probed.is_some() && listed.is_err_and(|error| error.status.is_none());
        state.stopped = is_stopped.then(|| state.stopped.unwrap_or(asked));
        let is_verdict = state.stopped.is_some_and(|since| now >= since + VERDICT_SILENCE);
        drop(state);
        if is_verdict {
            member.eject_and_move_calls(TripReason::Hung, now);
        }
    }

    /// Whether another replica than `instance` could serve `call`.
    pub(crate) fn has_other_replica(&self, instance: &Arc<UpstreamInstance>, call: &CallHead) -> bool {
        let tried = super::TriedTargets { instances: vec![Arc::clone(instance)], ..Default::default() };
        let request = super::SlotRequest::new(call, &tried);
        let now = self.host.now();
        self.groups.load().get(&call.model).iter().flat_map(|group| &group.instances).any(|other| {
            request.may_use(other) && other.is_in_service() && other.suspicion(call, now) == Suspicion::None
        })
    }
}

/// Tools and passthrough routes take any time, and the calling edge watches providers. A tokenizer answers even
/// while its engine hangs.
fn is_watched(call: &CallHead) -> bool {
    call.serve_at == ServeAt::Replicas
        && call.mcp().is_none()
        && call.passthrough().is_none()
        && !call.only_tokenizes()
}
