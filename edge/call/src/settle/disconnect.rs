//! Settles a request whose client disconnected, or whose client's own timeout expired. The upstream has worked alike in both
//! cases, and a short timeout must not buy that work for nothing.
//!
//! Settlement is immediate if nothing more can be learned. Otherwise a task waits a few seconds for the upstream's
//! usage or for the serving node's tail. The request keeps its hold meanwhile, but not its concurrency slots.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono};
use egress::{CallError, CallProgress, UpstreamBody};
use wire::call::CallTail;
use wire::ledger::Outcome;

use super::{CallState, OpenCall, ended};

impl OpenCall {
    /// Settles now, or in a task once the usage is known.
    pub(super) fn on_disconnect(mut self: Box<Self>) {
        let now = self.services.now();
        let progress = mem::replace(&mut self.current.progress, CallProgress::Unknown);
        let unknown = || ended(Outcome::CallerGone, Code::CallerGone, self.current.timer.is_some());
        let (known, waits) = match &progress {
            CallProgress::Known(tail) => (tail.clone(), false),
            CallProgress::Unknown => (unknown(), false),
            CallProgress::Pending(_) => (unknown(), true),
            CallProgress::Responding(body) => (body.tail(), !body.is_final()),
        };
        let waits = waits && !base::mutant!(UsageNotAwaited);
        let services = Arc::clone(&self.services);
        let permit = waits.then(|| services.pending.try_enter()).flatten();
        // A drain leaves no permits, so the hook of a suspended call has its own.
        if permit.is_none() && !(waits && self.is_suspended()) {
            self.settle(known, now);
            return;
        }
        self.current.in_flight = None;
        self.permit.release_slots();
        // If the task is dropped, the call is settled with what is known so far.
        self.current.progress = CallProgress::Known(known.clone());
        let mut state = CallState(Some(self));
        drop(services.node.host.spawn("left", async move {
            state.await_tail(progress, known, now).await;
            drop(permit);
        }));
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.hooks.iter().any(|hook| hook.is_suspended())
    }

    /// Whether a failure with `code` at `now` is the expiry of a timeout that the client set.
    pub fn is_caller_timeout(&self, code: Code, now: Mono) -> bool {
        let elapsed = now.since(self.times.fallback_started.unwrap_or(self.arrival.started));
        let total = self.attempts.last.as_ref().map(|(attempt, _)| attempt.candidate.model.timeouts.total_ms);
        code == Code::DeadlineExceeded
            && self.arrival.overrides.has_timeouts()
            && total.is_none_or(|ms| elapsed < Duration::from_millis(ms.into()))
    }

    /// Keeps the tail of such an attempt for settlement, if it reached its upstream. Returns whether it did.
    pub(super) fn keep_caller_timeout(&mut self, failed: &CallError, now: Mono) -> bool {
        let is_billed = self.times.head.is_none()
            && failed.tail.reached_upstream
            && self.is_caller_timeout(failed.failure.code, now);
        if is_billed {
            self.current.timed_out =
                Some(Box::new(CallTail { outcome: Outcome::CallerGone, ..failed.tail.clone() }));
        }
        is_billed
    }
}

impl CallState {
    /// Notes whether the upstream finished. Its usage is then final, even if this edge cuts the response.
    pub fn on_upstream_ended(&mut self, tail: &CallTail) {
        if let Some(open) = &mut self.0 {
            open.billing.upstream_finished = tail.outcome == Outcome::Complete;
        }
    }

    /// Settles, as of `disconnected_at`, with the tail that follows. The outcome stays the `known` one: a response that
    /// finished after its client disconnected did not reach that client.
    async fn await_tail(&mut self, progress: CallProgress, known: CallTail, disconnected_at: Mono) {
        let outcome = known.outcome;
        let code = known.code;
        let tail = match progress {
            CallProgress::Pending(pending) => pending.wait().await.unwrap_or(known),
            CallProgress::Responding(body) => self.drain(*body).await,
            CallProgress::Known(_) | CallProgress::Unknown => known,
        };
        self.on_upstream_ended(&tail);
        if let Some(open) = self.0.take() {
            open.settle(CallTail { outcome, code, ..tail }, disconnected_at);
        }
    }

    async fn drain(&mut self, mut body: UpstreamBody) -> CallTail {
        if self.view().is_some_and(OpenCall::is_suspended) {
            Box::pin(body.detach()).await;
        }
        body.cancel(|events| self.0.iter_mut().for_each(|open| open.count_output(events))).await
    }
}
