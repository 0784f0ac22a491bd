//! Finds a replica that hangs, and reports one that is slow.
//!
//! While the [`SilenceDetector`] has a verdict, new calls prefer other replicas. A full server looks the same, so more is needed to eject the replica and move its calls: it reports
//! sleep, its metrics show no work, or its process has stopped.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Tokens, Usage};
use runtime::{Host, Lock};
use tokio::sync::Notify;
use upstream::{
    CallWork, EngineActivity, QueuePlace, SilenceDetector, SilenceTicket, SlowdownDetector, TripReason,
    VERDICT_SILENCE, WaitOutcome,
};
use wire::call::{CallHead, ServeAt};
use wire::regions::ReplicaDelay;

use crate::Payload;
use crate::pool::EgressState;
use crate::pool::instance::{UpstreamInstance, jitter};

/// The evidence on whether one replica hangs.
#[derive(Debug, Default)]
pub(super) struct ReplicaSilence {
    /// No other lock is taken under it.
    state: Lock<SilenceState>,
    /// Wakes the calls that have no content yet, after the replica's ejection or for its backlog.
    pub(super) waiting: Notify,
}

/// The mutable part of a [`ReplicaSilence`].
#[derive(Debug, Default)]
struct SilenceState {
    detector: SilenceDetector,
    slowdown: SlowdownDetector,
    activity: EngineActivity,
    /// Since when the server has not even answered `/v1/models`.
    stopped: Option<Mono>,
}

/// A client's call that waits at a replica for its first content. Dropping it records the outcome.
pub(crate) struct ContentWait<'a> {
    host: &'a Host,
    instance: &'a UpstreamInstance,
    ticket: Option<SilenceTicket>,
    outcome: WaitOutcome,
}

/// The reason why a call leaves a replica before its first content.
pub(crate) enum Interruption {
    Hung,
    /// It has not started, and should wait at the gateway instead.
    Recalled,
}

impl<'a> ContentWait<'a> {
    pub(crate) fn begin(host: &'a Host, instance: &'a UpstreamInstance, call: &CallHead, now: Mono) -> Self {
        let ticket = is_watched(call).then(|| {
            let reasons = instance.spec.profile.traits.reasons_by_default == Some(true);
            let work = CallWork::new(call.responds_early(), call.input, reasons);
            instance.silence().state.lock().detector.begin(&call.tenant, work, now)
        });
        Self { host, instance, ticket, outcome: WaitOutcome::Abandoned }
    }

    /// Waits until the call should leave the replica. Only one that has a `place` in the server's queue can be recalled.
    pub(crate) async fn interruption(&self, mut place: Option<&QueuePlace>, body: &Payload) -> Interruption {
        if self.ticket.is_none() {
            return pending().await;
        }
        loop {
            self.instance.silence().waiting.notified().await;
            if !self.instance.is_in_service() {
                return Interruption::Hung;
            }
            let queued = place.filter(|_| !body.is_consumed());
            match queued.and_then(|place| self.instance.balancer().lock().recall(place, self.host.now())) {
                Some(true) => return Interruption::Recalled,
                Some(false) => place = None,
                None => {}
            }
        }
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
        self.stopped = None;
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
        let silence = self.silence().state.lock().detector.silence(now).filter(is_long);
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

    /// Whether a new call should prefer other replicas.
    pub(super) fn is_silent(&self, call: &CallHead, now: Mono) -> bool {
        let mut state = self.silence().state.lock();
        state.activity.is_asleep() || state.detector.is_avoided_by(&call.tenant, now)
    }

    /// For how long probes have been unanswered, if that exceeds `slow_ms`.
    pub(super) fn probe_delay(&self, now: Mono) -> Option<Duration> {
        let delay = now.since(self.silence().state.lock().detector.probed()?);
        (delay > self.slow_limit() && self.has_probe()).then_some(delay)
    }

    /// Returns whether silence calls for a probe, although the replica may be busy.
    pub(super) fn take_silence_probe(&self, now: Mono) -> bool {
        self.silence().state.lock().detector.take_probe(Duration::ZERO, now).is_some()
    }

    /// Registers a probe. It is a call too, so that an idle replica can fall silent.
    pub(super) fn begin_probe(&self, call: &CallHead, now: Mono) -> SilenceTicket {
        let mut state = self.silence().state.lock();
        let ticket = state.detector.begin(&call.tenant, CallWork::new(false, call.input, true), now);
        state.detector.begin_probe(now, self.slow_limit(), now);
        ticket
    }

    pub(super) fn end_probe(&self, ticket: SilenceTicket, outcome: WaitOutcome, now: Mono) {
        let mut state = self.silence().state.lock();
        state.detector.end(ticket, outcome, now);
        match outcome {
            WaitOutcome::Answered => state.clear(),
            WaitOutcome::Failed => {
                state.detector.end_probe(outcome, now);
                state.stopped = None;
            }
            WaitOutcome::Abandoned => {}
        }
    }

    /// Judges the replica by its metrics `page`, which lists `calls` requests.
    pub(super) fn observe_activity(&self, page: &str, calls: Option<u32>, now: Mono) {
        let mut state = self.silence().state.lock();
        state.activity.observe(page, calls, now);
        let is_asleep = state.activity.is_asleep();
        let is_stuck =
            state.detector.probed().is_some_and(|since| state.activity.idle_after(since) >= VERDICT_SILENCE);
        drop(state);
        if is_asleep {
            self.eject_and_move_calls(TripReason::Asleep, now);
        } else if is_stuck && self.has_probe() {
            self.eject_and_move_calls(TripReason::Hung, now);
        }
    }

    fn eject_and_move_calls(&self, reason: TripReason, now: Mono) {
        if let Some(breaker) = self.balancer().lock().breaker(self.index())
            && (breaker.is_closed() || breaker.is_open_for_slowness())
        {
            breaker.open(reason, now, jitter(now));
            tracing::warn!(upstream = %self.spec.name, model = %self.spec.model, why = reason.as_str(), "circuit breaker opened");
        }
        self.silence().waiting.notify_waiters();
    }
}

impl EgressState {
    /// After an unanswered probe, checks whether the server's process runs. Only servers that are known to answer
    /// `/v1/models` under any load are judged.
    pub(super) async fn check_process(self: &Arc<Self>, member: &UpstreamInstance) {
        let asked = self.host.now();
        let answers_while_busy = member.engine().is_some() || member.server().lock().answers_while_busy;
        if member.probe_delay(asked).is_none() || !answers_while_busy {
            return;
        }
        let listed = self.list_models(&member.spec).await;
        let now = self.host.now();
        let mut state = member.silence().state.lock();
        let is_stopped =
            state.detector.probed().is_some() && listed.is_err_and(|error| error.status.is_none());
        state.stopped = is_stopped.then(|| state.stopped.unwrap_or(asked));
        let is_verdict = state.stopped.is_some_and(|since| now >= since + VERDICT_SILENCE);
        drop(state);
        if is_verdict {
            member.eject_and_move_calls(TripReason::Hung, now);
        }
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
