//! Sends a response to the client.
//!
//! A response in another API is translated first. A buffered response is sent with its length. An event stream is sent
//! as fast as the client reads it, so backpressure reaches the upstream. Idle time is filled with keep-alives
//! between events. A stream that is truncated, or that exceeds its hold under a strict budget, ends with an error
//! event; a finish reason is never invented. If its model allows, [`continuer`] continues a truncated stream instead.
//!
//! The call is settled when the response ends. If the client disconnects first, the call's state takes over the body to
//! collect the usage. A client that is charged an estimate finds it in the response.

mod closing;
pub(crate) mod continuer;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono, Usage};
use bytes::Bytes;
use dialect::gemini::ResponseFraming;
use dialect::openai::responses::StreamPosition;
use dialect::{ClientApi, ClientFormat, TranslationError, estimated};
use edge_call::dispatch::{RemainingBody, StartedResponse};
use edge_call::settle::{CallState, mark_cut};
use edge_front::ingress::event_stream::{disable_buffering, has_end_mark, is_event_stream};
use edge_front::ingress::{BodyEnd, BodySender, ResponseBody, headers};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_route::context::NodeContext;
use edge_route::convert::losses;
use edge_route::convert::response::TranslatedStream;
use edge_stages::cache::StaleResponse;
use edge_stages::guardrails::response::ResponseGuard;
use edge_stages::guardrails::stream::StreamGuard;
use egress::{CallProgress, UpstreamBody};
use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Response, StatusCode};
use json::framing::sse;
use runtime::{BoxFuture, Elapsed};
use tokio::time::Sleep;
use wire::call::CallTail;
use wire::catalog::Operation;
use wire::ledger::Outcome;

use closing::ClosingEvents;
use continuer::StreamContinuer;

/// How long a stream's end mark is delayed for the upstream's end. A client that has seen the mark counts the request as
/// complete, so its receipt should be written first, in case the process dies.
const TAIL_TIMEOUT: Duration = Duration::from_millis(100);

/// A dispatch in progress, which owns the call's state.
type DispatchFuture = BoxFuture<'static, Dispatched>;

/// The result of dispatch and the call's unsettled state.
pub struct Dispatched {
    pub(crate) result: Result<StartedResponse, DispatchFailure>,
    pub(crate) state: CallState,
    pub(crate) stages: StreamStages,
}

/// A call that no model has answered.
pub(crate) struct DispatchFailure {
    pub(crate) rejection: Rejection,
    /// The cached response that the client gets instead of the error.
    pub(crate) stale: Option<Box<StaleResponse>>,
}

/// The optional stages that the events of a stream pass.
pub(crate) struct StreamStages {
    pub(crate) guard: Option<ResponseGuard>,
    pub(crate) continuer: Option<Box<StreamContinuer>>,
}

impl From<Rejection> for DispatchFailure {
    fn from(rejection: Rejection) -> Self {
        Self { rejection, stale: None }
    }
}

/// Runs `dispatching` and builds the response. `events` is the client's format if it expects an event stream.
pub async fn respond(
    node: &Arc<NodeContext>,
    mut dispatching: DispatchFuture,
    events: Option<ClientFormat>,
) -> HandlerResult {
    let Some(form) = events else { return start_response(node, dispatching.await) };
    // A stream's headers wait for its first event, but not so long that a proxy on the path times out.
    match node.host.timeout(node.limits.keep_alive, &mut dispatching).await {
        Ok(dispatched) => start_response(node, dispatched),
        Err(Elapsed) => Ok(respond_with_keep_alives(node, dispatching, form)),
    }
}

/// Builds the client's response. The call is settled now, at the end of the stream, or when the body is dropped.
///
/// # Errors
/// The call's [`Rejection`]; the call has been settled.
pub(crate) fn start_response(
    node: &Arc<NodeContext>,
    Dispatched { result, mut state, stages }: Dispatched,
) -> Result<Response<ResponseBody>, Rejection> {
    let StartedResponse { status, mut headers, start, rest, translator } = match result {
        Ok(started) => started,
        Err(failure) => return respond_without_model(state, failure),
    };
    let now = node.host.now();
    state.on_response_started(status, now);
    state.set_upstream_request_id(&headers);
    let form = form(&state);
    let streams = is_event_stream(&headers);
    if let Some(lost) = state.view().and_then(|open| losses::header(&open.attempts.losses)) {
        headers.insert(headers::LOST, lost);
    }
    if streams && form.framing == ResponseFraming::Array {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(form.media_type()));
    }
    let body = match rest {
        RemainingBody::Streaming(body) => body,
        RemainingBody::Ended(tail) => {
            state.on_chunk_sent(start.len(), now);
            let debug_header = state.debug_header(Some(&tail));
            let body = settle_buffered(state, tail, start, &mut headers);
            return Ok(build_response(status, headers, debug_header, ResponseBody::buffered(body)));
        }
    };
    let debug_header = state.debug_header(Some(&body.tail()));
    // The chunks of a passthrough route are not whole events, so nothing can be put between them.
    let has_events =
        streams && state.view().is_some_and(|open| open.arrival.operation != Operation::Passthrough);
    let relay = ResponseRelay::new(start, body, translator, stages, state, now);
    let (node, stall_monitor) = (Arc::clone(node), node.stall_monitor.clone());
    let response_body = ResponseBody::streaming(&stall_monitor, move |sender| async move {
        if has_events {
            relay.relay_events(&node, &sender).await
        } else {
            relay.relay_bytes(&node, &sender).await
        }
    });
    let mut response = build_response(status, headers, debug_header, response_body);
    if streams {
        disable_buffering(response.headers_mut());
    }
    Ok(response)
}

/// Settles a buffered response, and returns it with the estimated usage if that is what was charged.
fn settle_buffered(mut state: CallState, tail: CallTail, body: Bytes, headers: &mut HeaderMap) -> Bytes {
    let api = form(&state).api;
    let has_usage = state.view().is_some_and(|open| match open.arrival.operation {
        Operation::Embeddings => api == ClientApi::Openai,
        other => other.is_capped(),
    });
    state.count_buffered(&body, &tail);
    let charge = state.settle(tail);
    headers.extend(charge.header().map(|cost| (headers::COST, cost)));
    // A short stream can arrive whole. It ends like any other.
    let body = match charge.comment().filter(|_comment| is_event_stream(headers)) {
        Some(comment) => [body, comment].concat().into(),
        None => body,
    };
    let Some(usage) = charge.estimate else { return body };
    headers.extend(usage_header(&usage).map(|value| (headers::USAGE_HEADER, value)));
    has_usage.then(|| estimated::response_with_usage(api, &body, &usage)).flatten().unwrap_or(body)
}

fn usage_header(usage: &Usage) -> Option<HeaderValue> {
    format!("estimated; input={}; output={}", usage.input.0, usage.output.0).try_into().ok()
}

/// No model responded, so the call costs nothing, even if a cached response is served.
fn respond_without_model(
    mut state: CallState,
    DispatchFailure { rejection, stale }: DispatchFailure,
) -> Result<Response<ResponseBody>, Rejection> {
    let Some(mut response) = stale.as_deref().map(StaleResponse::response) else {
        return Err(settle_failure(state, rejection));
    };
    response.headers_mut().extend(state.debug_header(None).map(|debug_info| (headers::DEBUG, debug_info)));
    state.settle_failure(rejection.code(), response.status().as_u16());
    Ok(response)
}

/// Settles a call that got no response.
pub(crate) fn settle_failure(mut state: CallState, rejection: Rejection) -> Rejection {
    let debug_info = state.debug_header(None);
    let rejection = rejection
        .with_upstream_request_id(state.view().and_then(|open| open.attempts.upstream_request_id.as_deref()));
    state.settle_failure(rejection.code(), rejection.status());
    rejection.with_debug_header(debug_info)
}

/// Sends a stream's headers before any model has responded. Keep-alives follow until one does; a failure
/// becomes an error event.
fn respond_with_keep_alives(
    node: &Arc<NodeContext>,
    mut dispatching: DispatchFuture,
    form: ClientFormat,
) -> Response<ResponseBody> {
    let (node, stall_monitor) = (Arc::clone(node), node.stall_monitor.clone());
    let response_body = ResponseBody::streaming(&stall_monitor, move |sender| async move {
        let Dispatched { result, mut state, stages } = loop {
            sender.send(form.keep_alive()).await;
            if let Ok(done) = node.host.timeout(node.limits.keep_alive, &mut dispatching).await {
                break done;
            }
        };
        let now = node.host.now();
        let rejection = match result {
            Ok(StartedResponse { status, headers, start, rest, translator }) if is_event_stream(&headers) => {
                state.on_response_started(status, now);
                state.set_upstream_request_id(&headers);
                return match rest {
                    RemainingBody::Streaming(body) => {
                        let relay = ResponseRelay::new(start, body, translator, stages, state, now);
                        relay.relay_events(&node, &sender).await
                    }
                    RemainingBody::Ended(tail) => {
                        // The stages may hold the request's body, which must not wait for a slow client.
                        drop(stages);
                        send_buffered_events(&node, &sender, state, start, tail).await
                    }
                };
            }
            Ok(_no_stream) => {
                Rejection::new(Code::UpstreamInvalid, "The model's response is not an event stream.")
            }
            Err(failure) => failure.rejection,
        };
        node.metrics.record_rejection(rejection.code());
        let debug_info = state.debug_comment(None);
        state.settle_failure(rejection.code(), 200);
        drop(stages);
        for chunk in debug_info.into_iter().chain([rejection.event(form)]) {
            sender.send(chunk).await;
        }
        BodyEnd::Complete
    });
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(form.media_type()));
    disable_buffering(&mut headers);
    build_response(200, headers, None, response_body)
}

/// Sends an event stream that was received completely.
async fn send_buffered_events(
    node: &NodeContext,
    sender: &BodySender,
    mut state: CallState,
    events: Bytes,
    tail: CallTail,
) -> BodyEnd {
    state.on_chunk_sent(events.len(), node.host.now());
    let debug_info = state.debug_comment(Some(&tail));
    let cost = state.settle(tail).comment();
    for chunk in [events].into_iter().chain(debug_info).chain(cost) {
        sender.send(chunk).await;
    }
    BodyEnd::Complete
}

/// The client's response format.
fn form(state: &CallState) -> ClientFormat {
    state.view().map(|open| open.arrival.target.form).unwrap_or_default()
}

fn build_response(
    status: u16,
    headers: HeaderMap,
    debug_info: Option<HeaderValue>,
    response_body: ResponseBody,
) -> Response<ResponseBody> {
    let mut response = Response::new(response_body);
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    *response.headers_mut() = headers;
    if let Some(debug_info) = debug_info {
        response.headers_mut().insert(headers::DEBUG, debug_info);
    }
    response
}

/// A response being streamed. If it is dropped, the client disconnected, and the body moves to the call's state.
struct ResponseRelay {
    form: ClientFormat,
    /// Bytes already received; sent first.
    start: Bytes,
    body: UpstreamBody,
    /// Set if the target speaks another API than the client.
    translator: Option<Box<TranslatedStream>>,
    /// Declared before `state`, so that the record of a client that disconnects has the guardrails' findings.
    guard: Option<Box<StreamGuard>>,
    state: CallState,
    closing: ClosingEvents,
    /// Set if another upstream may continue the stream.
    continuer: Option<Box<StreamContinuer>>,
    /// Time of the last event or keep-alive.
    last_activity: Mono,
    /// Whether the client has received an event with an id of the upstream.
    has_sent_id: bool,
    /// Set for a stream of the Responses API.
    position: Option<Box<StreamPosition>>,
}

impl ResponseRelay {
    /// The relay is boxed, because each future that takes it by value would hold two more copies.
    fn new(
        start: Bytes,
        body: UpstreamBody,
        translator: Option<Box<TranslatedStream>>,
        StreamStages { guard, continuer }: StreamStages,
        state: CallState,
        now: Mono,
    ) -> Box<Self> {
        let form = form(&state);
        let closing = ClosingEvents::of(&state);
        Box::new(Self {
            form,
            start,
            body,
            translator,
            guard: guard.map(|guard| Box::new(StreamGuard::new(&guard))),
            continuer,
            state,
            closing,
            last_activity: now,
            has_sent_id: false,
            position: (form.api == ClientApi::Responses).then(Box::default),
        })
    }

    /// The rare steps and the ends are boxed, so that a waiting stream does not carry their state.
    async fn relay_events(mut self: Box<Self>, node: &NodeContext, sender: &BodySender) -> BodyEnd {
        let mut idle_timer = pin!(node.host.sleep(node.limits.keep_alive));
        let mut ahead = None;
        let mut end_mark = Bytes::new();
        loop {
            let last_activity = self.last_activity;
            let next = if ahead.is_some() {
                ahead.take()
            } else {
                self.next(node, sender, idle_timer.as_mut()).await
            };
            let events = match (next, &mut self.continuer) {
                (Some(events), None) => events,
                (Some(events), Some(continuer)) => continuer.splice(events),
                (None, None) => break,
                (None, Some(_continuer)) => match Box::pin(self.resume(node, sender)).await {
                    Some(start) => start,
                    None => break,
                },
            };
            let mut translated = match self.translate(&events) {
                Ok(translated) => translated,
                Err(error) => return Box::pin(self.abort_untranslatable(sender, error)).await,
            };
            if !translated.is_empty() && self.guard.is_none() {
                self.state.on_chunk_sent(translated.len(), self.last_activity);
            }
            if let Some(stopped) = self.state.on_events(&events, self.last_activity) {
                let last = Rejection::from(stopped);
                let last = self.last_events(translated, &last);
                return Box::pin(self.stop(sender, last, Code::BudgetExceeded)).await;
            }
            if self.guard.is_some()
                && let Some((last, code)) = Box::pin(self.check(node, &mut translated, false)).await
            {
                return Box::pin(self.stop(sender, [translated, last], code)).await;
            }
            let translated = self.closing.pass(&events, translated);
            if has_end_mark(&translated) {
                match node.host.timeout(TAIL_TIMEOUT, self.body.next()).await {
                    Ok(None) => {
                        end_mark = translated;
                        break;
                    }
                    more => ahead = more.ok().flatten(),
                }
            }
            if translated.is_empty() {
                self.last_activity = last_activity;
            } else {
                sender.send(translated).await;
            }
        }
        Box::pin(self.end_stream(node, sender, end_mark)).await
    }

    /// Settles a stream whose upstream has ended, and sends the withheld `end_mark` and the closing events.
    async fn end_stream(
        mut self: Box<Self>,
        node: &NodeContext,
        sender: &BodySender,
        end_mark: Bytes,
    ) -> BodyEnd {
        let mut tail = self.body.tail();
        let mut rest = Bytes::new();
        if tail.outcome == Outcome::Complete {
            (rest, tail) = self.finish(tail);
        }
        let last = match tail.outcome {
            Outcome::Complete if self.guard.is_some() => {
                self.state.on_upstream_ended(&tail);
                let (last, code) = self.check(node, &mut rest, true).await.unzip();
                tail = code.into_iter().fold(tail, mark_cut);
                last
            }
            Outcome::Complete => None,
            Outcome::Cut if base::mutant!(CutAsFinished) => None,
            Outcome::CallerGone | Outcome::Cut | Outcome::Failed | Outcome::Lost => {
                let [events, last] = self.last_events(rest, &Rejection::of_cut(&tail));
                rest = events;
                Some(last)
            }
        };
        if !rest.is_empty() && self.guard.is_none() {
            self.state.on_chunk_sent(rest.len(), self.last_activity);
        }
        let translated = self.state.debug_comment(Some(&tail));
        let charge = self.state.settle(tail);
        let estimate = charge.estimate.filter(|_| last.is_none());
        let cost = charge.comment();
        let [end_mark, rest] = [end_mark, self.closing.finish(rest, estimate)]
            .map(|chunk| Some(chunk).filter(|chunk| !chunk.is_empty()));
        for chunk in [end_mark, rest, translated, cost, last].into_iter().flatten() {
            sender.send(chunk).await;
        }
        BodyEnd::Complete
    }

    /// Converts events to the client's API.
    fn translate(&mut self, events: &Bytes) -> Result<Bytes, TranslationError> {
        let events = match &mut self.translator {
            None => events.clone(),
            Some(translator) => translator.push(events)?,
        };
        self.has_sent_id = self.has_sent_id || sse::has_id(&events);
        self.position.iter_mut().for_each(|position| position.advance(&events));
        Ok(match &mut self.continuer {
            None => events,
            Some(continuer) => continuer.mark(events),
        })
    }

    /// Moves on to the stream's next segment, if there is one, and returns the events that it has already.
    async fn resume(&mut self, node: &NodeContext, sender: &BodySender) -> Option<Bytes> {
        let keep_alive = keep_alive(self.form, self.has_sent_id);
        let tail = self.body.tail();
        let continuer = self.continuer.as_mut()?;
        let next = continuer.resume(node, &mut self.state, tail, sender, keep_alive).await?;
        (self.body, self.last_activity) = (next.body, node.host.now());
        Some(continuer.splice(next.start))
    }

    /// Replaces `events` by those that the guardrails release. Returns the error event and code of a refusal.
    async fn check(
        &mut self,
        node: &NodeContext,
        events: &mut Bytes,
        is_last: bool,
    ) -> Option<(Bytes, Code)> {
        let refusal;
        (*events, refusal) = self.guard.as_mut()?.check(std::mem::take(events), is_last).await;
        if !events.is_empty() {
            self.state.on_chunk_sent(events.len(), node.host.now());
        }
        refusal.map(|refusal| (self.error_event(&refusal), refusal.code()))
    }

    /// The last `events` of a failed stream, as far as its guardrails release them, and its error event.
    fn last_events(&mut self, mut events: Bytes, rejection: &Rejection) -> [Bytes; 2] {
        if let Some(guard) = &mut self.guard {
            events = guard.check_before_failure(events);
        }
        [events, self.error_event(rejection)]
    }

    /// The error event that ends a failed stream.
    fn error_event(&mut self, rejection: &Rejection) -> Bytes {
        let of_guard = self.guard.as_mut().and_then(|guard| guard.fail(rejection));
        let event = match (of_guard, self.translator.as_mut().filter(|translator| translator.converts)) {
            (Some(event), _) => event,
            (None, None) => rejection.event(self.form),
            (None, Some(translator)) => return translator.fail(rejection.code(), rejection.message()),
        };
        self.position.as_ref().map(|position| position.continue_with(&event)).unwrap_or(event)
    }

    /// The translator's remaining output for a complete stream, and the final outcome.
    fn finish(&mut self, tail: CallTail) -> (Bytes, CallTail) {
        if self.continuer.as_ref().is_some_and(|continuer| continuer.is_unfinished()) {
            return (Bytes::new(), mark_cut(tail, Code::UpstreamInvalid));
        }
        match self.translator.as_mut().map(|translator| translator.finish()) {
            None => (Bytes::new(), tail),
            Some(Ok(rest)) => (rest, tail),
            Some(Err(TranslationError { partial_output })) => {
                (partial_output, mark_cut(tail, Code::UpstreamInvalid))
            }
        }
    }

    /// Ends a stream whose events cannot be translated, and cancels the upstream request.
    async fn abort_untranslatable(
        mut self: Box<Self>,
        sender: &BodySender,
        TranslationError { partial_output }: TranslationError,
    ) -> BodyEnd {
        let last = self.last_events(partial_output, &Rejection::truncated(Code::UpstreamInvalid));
        self.stop(sender, last, Code::UpstreamInvalid).await
    }

    /// Ends a stream with `code`. The upstream request is cancelled before the client reads the last events.
    async fn stop(
        mut self: Box<Self>,
        sender: &BodySender,
        [events, last]: [Bytes; 2],
        code: Code,
    ) -> BodyEnd {
        // Another node reports the usage only once the call is cancelled.
        let tail = Box::pin(self.body.take().cancel(|_unsent| {})).await;
        self.state.on_upstream_ended(&tail);
        let tail = mark_cut(tail, code);
        let debug_info = self.state.debug_comment(Some(&tail));
        let cost = self.state.settle(tail).comment();
        let events = self.closing.flush(events);
        drop(self);
        let events = Some(events).filter(|events| !events.is_empty());
        for chunk in [events, debug_info, cost, Some(last)].into_iter().flatten() {
            sender.send(chunk).await;
        }
        BodyEnd::Complete
    }

    /// Waits for the next events, sending keep-alives meanwhile. One timer serves the whole stream; it is reset
    /// when it fires, not on each event.
    async fn next(
        &mut self,
        node: &NodeContext,
        sender: &BodySender,
        mut idle_timer: Pin<&mut Sleep>,
    ) -> Option<Bytes> {
        loop {
            tokio::select! {
                biased;
                next = self.body.next() => {
                    self.last_activity = node.host.now();
                    return next;
                }
                () = idle_timer.as_mut() => {}
            }
            if node.host.now() >= self.last_activity + node.limits.keep_alive {
                sender.send(keep_alive(self.form, self.has_sent_id)).await;
                self.last_activity = node.host.now();
            }
            idle_timer.set(node.host.sleep_until(self.last_activity + node.limits.keep_alive));
        }
    }

    async fn relay_bytes(mut self: Box<Self>, node: &NodeContext, sender: &BodySender) -> BodyEnd {
        self.state.on_chunk_sent(self.start.len(), node.host.now());
        sender.send(std::mem::take(&mut self.start)).await;
        while let Some(chunk) = self.body.next().await {
            self.state.on_chunk_sent(chunk.len(), node.host.now());
            sender.send(chunk).await;
        }
        let tail = self.body.tail();
        let end = match tail.outcome {
            Outcome::Complete => BodyEnd::Complete,
            Outcome::CallerGone | Outcome::Cut | Outcome::Failed | Outcome::Lost => BodyEnd::Aborted,
        };
        self.state.settle(tail);
        end
    }
}

fn keep_alive(form: ClientFormat, has_sent_id: bool) -> Bytes {
    if has_sent_id { sse::comment_after_id(&form.keep_alive()) } else { form.keep_alive() }
}

impl Drop for ResponseRelay {
    fn drop(&mut self) {
        // Between two segments, the body is billed already and the dispatch reports its own progress.
        let has_body = self.state.view().is_some_and(|open| !open.is_between_segments());
        if let Some(progress) = self.state.progress_mut().filter(|_progress| has_body) {
            *progress = CallProgress::Responding(Box::new(self.body.take()));
        }
    }
}
