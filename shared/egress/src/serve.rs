//! The retry loop over a model's instances. Local dispatch, peer edges and central's relay all enter here.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Blame, Code, Elsewhere, Mono, Usage};
use futures_util::TryStreamExt as _;
use runtime::BoxFuture;
use telemetry::trace::TraceContext;
use upstream::{HealthSignal, KeyBlock, KeyBlockReason, WaitOutcome};
use wire::call::{AttemptNote, CallFailure, CallHead, CallPurpose, CallTail, Hop, ServeAt};
use wire::ledger::Outcome;

use crate::call::source::AttemptTimeouts;
use crate::call::{AttemptError, AttemptProgress, AttemptResponse, UpstreamAttempt};
use crate::capture::ExchangeRecorder;
use crate::forward::MAX_REPLAYABLE_BYTES;
use crate::forward::progress::{CallProgress, cancelled_tail};
use crate::pool::instance::{InstancePermit, UpstreamInstance, jitter};
use crate::pool::silence::{ContentWait, Interruption};
use crate::pool::waiting::TriedTargets;
use crate::pool::{EgressState, SlotResult};
use crate::spans::{AttemptOutcome, AttemptTrace};
use crate::{CallError, CallResult, Egress, Payload, UpstreamBody, UpstreamResponse};

/// The pause of a call that busy servers have refused, before it joins the queue.
const REFUSAL_BACKOFF: Backoff = Backoff { first: Duration::from_millis(10), cap: Duration::from_secs(1) };

/// The attempts of one call so far.
struct AttemptHistory<'a> {
    shared: &'a EgressState,
    call: &'a CallHead,
    /// Set if this node traces the call.
    trace: Option<TraceContext>,
    tried: TriedTargets,
    /// The attempt in progress.
    current: Option<AttemptProgress>,
    hops: Vec<Hop>,
    /// The upstream errors of those hops.
    notes: Vec<AttemptNote>,
    /// The shortest retry delay that any upstream requested.
    wait_ms: Option<u32>,
    reached: bool,
    /// Whether an instance whose connection was stale may be tried again.
    may_redial: bool,
    last: Option<Box<AttemptError>>,
    /// Receives the call's progress if it is cancelled before its result is known.
    progress: Option<&'a mut CallProgress>,
}

impl Egress {
    /// Sends `call` to one of this node's upstreams. `body` is in the upstream's dialect. Other instances are tried
    /// until a response starts. Dropping the response or this future cancels the upstream request; a dropped future
    /// records in `progress` how far the call got.
    ///
    /// # Errors
    /// [`CallError`] if no response started.
    pub fn serve<'a>(
        &'a self,
        call: CallHead,
        body: Payload,
        progress: Option<&'a mut CallProgress>,
    ) -> BoxFuture<'a, CallResult> {
        if body.parts().is_some() || body.is_one_shot() || body.size() > MAX_REPLAYABLE_BYTES {
            return self.serve_request(call, body, progress, false);
        }
        Box::pin(async move {
            let body = self.read_upload(&call, &body).await.unwrap_or(body);
            self.serve_request(call, body, progress, false).await
        })
    }

    /// Buffers a small upload if memory allows. Captures need its bytes, and so does an error's message before it may blame a key.
    async fn read_upload(&self, call: &CallHead, upload: &Payload) -> Option<Payload> {
        let mut buffer = self.shared.options.bodies.for_tenant(&call.tenant).buffer();
        buffer.announce(usize::try_from(upload.size()).ok()?).ok()?;
        let mut chunks = upload.chunks();
        while let Some(chunk) = chunks.try_next().await.ok()? {
            buffer.push(chunk).ok()?;
        }
        let bytes = buffer.finish();
        (bytes.len() as u64 == upload.size()).then(|| bytes.into())
    }

    /// As [`Self::serve`]. A request that `is_merged` has the inputs of several calls, so no capture may record it.
    pub(crate) fn serve_request<'a>(
        &'a self,
        call: CallHead,
        body: Payload,
        progress: Option<&'a mut CallProgress>,
        is_merged: bool,
    ) -> BoxFuture<'a, CallResult> {
        if let Some(requests) = crate::split::requests_of(&call, &body) {
            return Box::pin(self.serve_split(call, requests, progress));
        }
        if let Some(terms) = call.batch
            && !self.shared.options.captures.wants(&call, &self.shared.host)
        {
            return self.serve_batched((call, terms), body, progress);
        }
        Box::pin(async move { self.try_instances(&call, &body, progress, is_merged).await })
    }

    async fn try_instances(
        &self,
        call: &CallHead,
        body: &Payload,
        progress: Option<&mut CallProgress>,
        is_merged: bool,
    ) -> CallResult {
        let shared = &self.shared;
        let mut now = self.shared.host.now();
        let timeouts = AttemptTimeouts::new(call, now);
        let mut attempt = UpstreamAttempt { shared, call, body, timeouts, is_retry: call.attempt > 1 };
        let mut history = AttemptHistory::new(shared, call, progress);
        let queue_timeout = Duration::from_millis(call.queue_timeout_ms.into());
        let mut queued_at = now;
        while history.tried.instances.len() < shared.options.attempts {
            let deadline = attempt.timeouts.deadline;
            // A deadline of the client's own must end an attempt, or the model would seem to have no server.
            if now >= deadline && !(call.shortened.total && history.last.is_none()) {
                break;
            }
            let until = (queued_at + queue_timeout).min(deadline);
            let slot = shared.obtain_slot(call, &history.tried, now, until).await;
            if matches!(slot, SlotResult::Full { .. }) && Box::pin(history.back_off(until)).await {
                now = shared.host.now();
                continue;
            }
            let SlotResult::Acquired(permit) = slot else { return Err(history.into_error(&slot)) };
            now = shared.host.now();
            let instance = Arc::clone(permit.instance());
            if permit.needs_queue_probe() {
                shared.probe_queue(&instance);
            }
            let attempt_progress = history.begin(call, &permit, now);
            if !is_merged {
                attempt_progress.capture = ExchangeRecorder::begin(shared, call, &instance.spec, now);
            }
            let place = permit.queue_place().filter(|_| call.is_repeatable() && call.retries != Some(0));
            let wait = ContentWait::begin(&shared.host, &instance, call, now);
            let ended = tokio::select! {
                biased;
                ended = attempt.run(permit, attempt_progress) => Ok(ended),
                cause = wait.interruption(place.as_ref(), body) => Err(cause),
            };
            let ended = match ended {
                Ok(ended) => ended,
                Err(Interruption::Hung) => Err(attempt_progress.timeout_error()),
                Err(Interruption::Recalled) => {
                    wait.end(WaitOutcome::Failed);
                    history.withdraw(&instance, None);
                    now = shared.host.now();
                    continue;
                }
            };
            wait.end(WaitOutcome::of(ended.as_ref().err().map(|error| error.verdict.code)));
            let error = match ended {
                Ok(AttemptResponse { status, headers, content }) => {
                    let Some(succeeded) = history.disarm() else { break };
                    let provider_key = succeeded.key.clone();
                    let may_store = call.dialect == wire::catalog::Dialect::Responses
                        && call.serve_at == ServeAt::Replicas;
                    let replica = may_store.then(|| instance.spec.name.clone());
                    let notes = mem::take(&mut history.notes);
                    let body =
                        UpstreamBody::local(shared, status, content, succeeded, mem::take(&mut history.hops));
                    return Ok(UpstreamResponse { status, headers, body, provider_key, replica, notes });
                }
                Err(error) => error,
            };
            now = shared.host.now();
            if error.verdict.health == HealthSignal::Busy
                && call.is_repeatable()
                && !body.is_consumed()
                && now < deadline
            {
                history.withdraw(&instance, Some(&error));
                continue;
            }
            if !history.on_failure(instance, error) || body.is_consumed() {
                break;
            }
            attempt.is_retry = true;
            queued_at = now;
        }
        Err(history.into_error(&SlotResult::None))
    }
}

impl<'a> AttemptHistory<'a> {
    fn new(shared: &'a EgressState, call: &'a CallHead, progress: Option<&'a mut CallProgress>) -> Self {
        Self {
            shared,
            call,
            trace: shared.options.tracer.sampled_context(call.traceparent.as_deref()),
            tried: TriedTargets::excluded_for(shared, call),
            current: None,
            hops: Vec::new(),
            notes: Vec::new(),
            wait_ms: None,
            reached: false,
            // A provider may bill the request, so its retry is left to the edge, which holds credit for it.
            may_redial: call.serve_at == ServeAt::Replicas,
            last: None,
            progress,
        }
    }

    fn begin(&mut self, call: &CallHead, permit: &InstancePermit, now: Mono) -> &mut AttemptProgress {
        let number = self.hops.len() + 1;
        let upstream = &permit.instance().spec;
        let trace = self.trace.map(|parent| AttemptTrace::begin(parent, number, call, upstream, now));
        self.current.insert(AttemptProgress::begin(permit, now, trace))
    }

    /// Ends an attempt that a busy server has refused, or that has left its queue. The call has only waited, so the attempt
    /// is traced but not counted.
    #[cold]
    fn withdraw(&mut self, instance: &UpstreamInstance, refusal: Option<&AttemptError>) {
        let current = self.current.take();
        if let Some(progress) = refusal.map(|error| &error.progress).or(current.as_ref()) {
            let code = refusal.map_or(Code::ModelOverloaded, |error| error.verdict.code);
            self.record_hop(progress, refusal.and_then(|error| error.status), code, None);
            self.hops.pop();
        }
        self.tried.busy.push(instance.index());
        self.tried.refusals += u32::from(refusal.is_some());
    }

    /// Waits until the busy servers may get the call again. Returns false if there are none, or that is after `until`.
    async fn back_off(&mut self, until: Mono) -> bool {
        let now = self.shared.host.now();
        let again = now + REFUSAL_BACKOFF.delay(self.tried.refusals, jitter(now));
        if mem::take(&mut self.tried.busy).is_empty() || again >= until {
            return false;
        }
        self.shared.host.sleep_until(again).await;
        true
    }

    /// Records a failed attempt, and returns whether another may follow.
    #[cold]
    fn on_failure(&mut self, instance: Arc<UpstreamInstance>, error: Box<AttemptError>) -> bool {
        let call = self.call;
        if error.verdict.code == Code::UpstreamUnreachable
            && !error.reached_upstream
            && !error.stale_connection
        {
            instance.note_connect_error(&error.upstream_message, self.shared.host.now());
        }
        // The edge must pay for a provider's billed attempt, and hold credit again, before the next.
        let is_billed =
            call.serve_at == ServeAt::Provider && error.usage.is_some_and(|usage| usage != Usage::default());
        let can_retry = error.verdict.elsewhere == Elsewhere::Yes
            && !is_billed
            && (call.is_repeatable() || !error.reached_upstream);
        if !(error.stale_connection && mem::take(&mut self.may_redial)) {
            self.exclude_target(instance, &error);
        }
        self.record_failure(error);
        let is_spent = call.retries.is_some_and(|retries| self.hops.len() > usize::from(retries));
        can_retry && !is_spent && call.purpose != CallPurpose::Shadow
    }

    /// Excludes the key from retries if the failure was specific to it, and otherwise the instance.
    fn exclude_target(&mut self, instance: Arc<UpstreamInstance>, error: &AttemptError) {
        match &error.progress.key {
            Some(key) if error.verdict.health.is_key_specific() => {
                let upstream = instance.spec.name.clone();
                self.tried.keys.entry(upstream).or_default().push(key.clone());
            }
            Some(_) | None => self.tried.instances.push(instance),
        }
    }

    fn record_failure(&mut self, error: Box<AttemptError>) {
        self.current = None;
        self.wait_ms = [self.wait_ms, error.wait_ms].into_iter().flatten().min();
        // A request whose key was rejected caused no work upstream.
        let key_was_rejected = self
            .last
            .as_ref()
            .is_some_and(|last| last.progress.key.is_some() && last.verdict.health.is_key_specific());
        self.reached = error.reached_upstream || (self.reached && !key_was_rejected);
        let request_id = error.progress.request_id.clone();
        if error.status.is_some()
            || !error.upstream_message.is_empty()
            || error.usage.is_some()
            || request_id.is_some()
        {
            let hop = u16::try_from(self.hops.len()).unwrap_or(u16::MAX);
            let upstream_message = error.upstream_message.to_string();
            let usage = error.usage;
            self.notes.push(AttemptNote {
                hop,
                status: error.status,
                message: upstream_message,
                usage,
                request_id,
                is_account_limit: matches!(error.verdict.health, HealthSignal::AccountLimited(_)),
            });
        }
        self.record_hop(&error.progress, error.status, error.verdict.code, error.usage);
        self.last = Some(error);
    }

    fn record_hop(
        &mut self,
        attempt_progress: &AttemptProgress,
        status: Option<u16>,
        code: Code,
        usage: Option<Usage>,
    ) {
        let options = &self.shared.options;
        let now = self.shared.host.now();
        attempt_progress
            .finish(&options.tracer, &AttemptOutcome { ended: now, status, error: Some(code), usage });
        attempt_progress.capture.iter().for_each(|capture| capture.on_failure(code));
        self.hops.push(attempt_progress.hop(&options.node, Err(code), now));
    }

    /// Takes the attempt in progress. From here on, the call's result reports its progress.
    fn disarm(&mut self) -> Option<AttemptProgress> {
        if let Some(progress) = self.progress.take() {
            *progress = CallProgress::Unknown;
        }
        self.current.take()
    }

    /// Builds the call's error from the last attempt, or from the lack of a slot.
    #[cold]
    fn into_error(mut self, slot: &SlotResult) -> Box<CallError> {
        self.disarm();
        let now = self.shared.host.now();
        let usage = self.last.as_ref().and_then(|last| last.usage);
        let failure = match (self.last.take(), slot) {
            // The provider's refusal may concern this request, whatever is wrong with other keys.
            (Some(error), SlotResult::KeysBlocked(block))
                if block.reason != KeyBlockReason::RateLimited
                    && error.verdict.code.blame() == Blame::Caller =>
            {
                failure_from_attempt(*error, None)
            }
            // The key that recovers first gives a better error and retry hint than the key tried last.
            (Some(error), SlotResult::KeysBlocked(block)) if error.verdict.health.is_key_specific() => {
                let first = failure_without_slot(slot, now);
                let same = first.code == error.verdict.code;
                let wait = Some(wait_ms(block.until, now));
                if same {
                    failure_from_attempt(*error, wait)
                } else {
                    CallFailure { upstream_status: error.status, ..first }
                }
            }
            (Some(error), _) => failure_from_attempt(*error, self.wait_ms),
            (None, slot) => failure_without_slot(slot, now),
        };
        let code = Some(failure.code);
        let hops = mem::take(&mut self.hops);
        let tail = CallTail { usage, ..CallTail::without_usage(Outcome::Failed, code, self.reached, hops) };
        Box::new(CallError { failure, tail, notes: mem::take(&mut self.notes) })
    }
}

impl Drop for AttemptHistory<'_> {
    /// A drop during an attempt or in the queue means that the client disconnected.
    fn drop(&mut self) {
        let mut usage = None;
        if let Some(attempt_progress) = self.current.take() {
            usage = attempt_progress.usage.as_deref().copied();
            self.reached |= attempt_progress.reached_upstream();
            self.record_hop(&attempt_progress, None, Code::CallerGone, usage);
            if self.call.queue_timeout_ms > 0
                && let Some(queue) = self.shared.queue(&self.call.model)
            {
                queue.record_abandoned(&self.call.tenant, self.call.priority);
            }
        }
        if let Some(progress) = self.progress.take() {
            *progress = CallProgress::Known(CallTail {
                usage,
                ..cancelled_tail(self.reached, mem::take(&mut self.hops))
            });
        }
    }
}

fn failure_from_attempt(error: AttemptError, retry_after_ms: Option<u32>) -> CallFailure {
    let AttemptError { verdict, message, status, body, .. } = error;
    let shown = verdict.code.blame() == Blame::Caller && verdict.code != Code::ContextTooLong;
    let body = body.filter(|_body| shown).map(|body| body.to_vec());
    CallFailure {
        code: verdict.code,
        message: message.into_owned(),
        upstream_status: status,
        body,
        retry_after_ms,
    }
}

/// Retry hint when waiting for calls in flight, whose end cannot be predicted.
const RETRY_AFTER_MS: u32 = 1_000;

fn wait_ms(until: Mono, now: Mono) -> u32 {
    // Round up, or the retry would come too early.
    u32::try_from(until.since(now).as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX)
}

fn failure_without_slot(slot: &SlotResult, now: Mono) -> CallFailure {
    let (code, message, wait) = match slot {
        SlotResult::Acquired(_) | SlotResult::None => {
            (Code::NoTarget, "no server of this model is configured at this node", None)
        }
        SlotResult::AdapterMissing => (
            Code::ModelNotFound,
            "no server has loaded this LoRA adapter; ask your administrator to run `portolan doctor`",
            None,
        ),
        SlotResult::Full { until } => {
            let wait = until.map_or(RETRY_AFTER_MS, |until| wait_ms(until, now)).max(RETRY_AFTER_MS);
            (Code::ModelOverloaded, "every server of the model is busy; try again shortly", Some(wait))
        }
        SlotResult::QueueFull { after } => {
            let wait = u32::try_from(after.as_millis()).unwrap_or(u32::MAX);
            (Code::QueueFull, "the queue for this model is full; try again later", Some(wait))
        }
        SlotResult::OverRate(until) => (
            Code::RateLimited,
            "the model's servers are at their configured rate limit; try again after `Retry-After`",
            Some(wait_ms(*until, now)),
        ),
        SlotResult::Ejected(until) => (
            Code::NoTarget,
            "every server of the model is unavailable after recent failures; try again shortly",
            Some(wait_ms(*until, now)),
        ),
        SlotResult::KeysBlocked(KeyBlock { until, reason: KeyBlockReason::RateLimited }) => (
            Code::UpstreamRateLimited,
            "the model's server is rate-limiting the gateway; try again later",
            Some(wait_ms(*until, now)),
        ),
        SlotResult::KeysBlocked(KeyBlock { until, reason: KeyBlockReason::NoCredit }) => {
            (Code::UpstreamAuth, crate::forward::errors::NO_CREDIT, Some(wait_ms(*until, now)))
        }
        SlotResult::KeysBlocked(KeyBlock { until, reason: KeyBlockReason::Suspended }) => (
            Code::UpstreamAuth,
            "the model's provider rejected all of the gateway's API keys; ask your administrator to update them",
            Some(wait_ms(*until, now)),
        ),
    };
    CallFailure { code, message: message.to_owned(), upstream_status: None, body: None, retry_after_ms: wait }
}
