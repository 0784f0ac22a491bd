//! Mid-stream continuation: when an upstream fails during a stream, dispatches the call again with the text so far as a
//! prefill, at the same model and within the same route.
//!
//! [`dialect::prefill`] writes the request and joins the events, and `settle::segments` keeps the bill.

use std::pin::pin;
use std::sync::Arc;

use base::{Code, Elsewhere, TenantName};
use bytes::Bytes;
use dialect::prefill::{self, CarriedUsage, Obstacle, Prefill, StreamShape, StreamSplicer};
use edge_call::dispatch::{Dispatcher, RemainingBody};
use edge_call::settle::CallState;
use edge_core::plan::TargetAttempt;
use edge_front::ingress::BodySender;
use edge_route::context::NodeContext;
use edge_route::convert::ParsedCall;
use edge_route::routing::CallRoute;
use egress::UpstreamBody;
use wire::call::CallTail;
use wire::ledger::Outcome;

/// Results in metrics and records, besides the names of [`Obstacle`]s.
const CONTINUED: &str = "continued";
const ATTEMPTS_USED: &str = "attempts";
const NO_UPSTREAM: &str = "no_upstream";

/// The request of a stream and the text of its answer, kept in case its upstream fails.
#[derive(Debug)]
pub(crate) struct StreamContinuer {
    dispatcher: Arc<Dispatcher>,
    call: Box<ParsedCall>,
    route: Box<CallRoute>,
    splicer: StreamSplicer,
    max_attempts: usize,
    /// The attempts that failed during their responses, each with whether its node was lost.
    cut: Vec<(TargetAttempt, bool)>,
    /// The number of the continuation whose first event is still to be marked.
    unmarked: Option<u8>,
}

/// The start of a later segment.
pub(super) struct NextSegment {
    /// The events that have arrived already.
    pub(super) start: Bytes,
    pub(super) body: UpstreamBody,
}

impl StreamContinuer {
    /// A continuer for a dispatched call; `None` unless it streams from a model with `continuation`.
    pub(crate) fn of(
        dispatcher: &Arc<Dispatcher>,
        call: Box<ParsedCall>,
        route: Box<CallRoute>,
        state: &mut CallState,
    ) -> Option<Box<Self>> {
        let open = state.view().filter(|open| open.details.stream)?;
        let model = &open.attempts.last.as_ref()?.0.candidate.model;
        let settings =
            model.policy.continuation.filter(|settings| settings.prefill.dialect() == model.dialect)?;
        // The mesh's own calls test one upstream.
        let shape = StreamShape::of(model.dialect, call.operation())
            .filter(|_shape| open.caller.principal().tenant != TenantName::mesh())?;
        let max_bytes = usize::try_from(settings.max_text_bytes).unwrap_or(usize::MAX);
        let splicer = StreamSplicer::new(shape, settings.prefill, max_bytes);
        let max_attempts = settings.attempts.into();
        state.allow_continuation();
        let dispatcher = Arc::clone(dispatcher);
        Some(Box::new(Self {
            dispatcher,
            call,
            route,
            splicer,
            max_attempts,
            cut: Vec::new(),
            unmarked: None,
        }))
    }

    /// Returns an upstream's events as events of the whole stream.
    pub(super) fn splice(&mut self, events: Bytes) -> Bytes {
        self.splicer.pass(events)
    }

    /// Marks the first event that the client gets of each later segment.
    pub(super) fn mark(&mut self, translated: Bytes) -> Bytes {
        let marked = self.unmarked.and_then(|number| prefill::mark(&translated, number));
        self.unmarked.take_if(|_number| marked.is_some());
        marked.unwrap_or(translated)
    }

    /// Whether a later segment ended without the events that end a stream.
    pub(super) const fn is_unfinished(&self) -> bool {
        self.splicer.is_unfinished()
    }

    /// Continues the stream whose segment ended with `tail`, sending `keep_alive` while it waits. `None` if that is not
    /// needed or not possible, and the stream ends with `tail`. If no upstream continues it, the next segment is empty
    /// and ends with the same error.
    pub(super) async fn resume(
        &mut self,
        node: &NodeContext,
        state: &mut CallState,
        tail: CallTail,
        sender: &BodySender,
        keep_alive: Bytes,
    ) -> Option<NextSegment> {
        let code = tail.code.unwrap_or(Code::UpstreamCut);
        let is_upstream_fault = code == Code::UpstreamCut || code.elsewhere() == Elsewhere::Yes;
        let open = state.view().filter(|open| !open.is_between_segments())?;
        let (attempt, _bound) =
            open.attempts.last.clone().filter(|_| tail.outcome == Outcome::Cut && is_upstream_fault)?;
        let candidate = Arc::clone(&attempt.candidate);
        let count = |result| node.metrics.continuations.count(&candidate.model.name, result);
        let (carried, prefill) = match self.prepare(node, state, &tail, &attempt).await {
            Ok(prepared) => prepared,
            Err(reason) => {
                count(reason);
                state.set_not_continued(reason);
                return None;
            }
        };
        state.close_segment(&self.call, &tail, carried, prefill);
        let is_node_lost = attempt.path.node().is_some() && (tail.hops.is_empty() || code == Code::Draining);
        self.cut.push((attempt, is_node_lost));
        self.route.keep_model(&self.cut, state.view()?.failed_replicas(), &self.dispatcher.links());
        let dispatched = {
            let mut dispatching = pin!(self.dispatcher.dispatch(&self.call, &mut self.route, state));
            loop {
                match node.host.timeout(node.limits.keep_alive, dispatching.as_mut()).await {
                    Ok(dispatched) => break dispatched,
                    Err(_silent) => sender.send(keep_alive.clone()).await,
                }
            }
        };
        let Ok(started) = dispatched else {
            count(NO_UPSTREAM);
            state.set_not_continued(NO_UPSTREAM);
            let tail = state.abandon_stream(code);
            return Some(NextSegment { start: Bytes::new(), body: UpstreamBody::ended(tail) });
        };
        count(CONTINUED);
        self.unmarked = Some(state.begin_segment());
        state.set_upstream_request_id(&started.headers);
        self.splicer.begin_segment(carried);
        let body = match started.rest {
            RemainingBody::Streaming(body) => body,
            RemainingBody::Ended(tail) => UpstreamBody::ended(tail),
        };
        Some(NextSegment { start: started.start, body })
    }

    /// The usage so far and the prefill, or else the reason not to continue. Changes nothing.
    async fn prepare(
        &mut self,
        node: &NodeContext,
        state: &mut CallState,
        tail: &CallTail,
        attempt: &TargetAttempt,
    ) -> Result<(CarriedUsage, Prefill), &'static str> {
        if let Some(obstacle) = self.splicer.obstacle() {
            return Err(obstacle.as_str());
        }
        if self.cut.len() >= self.max_attempts {
            return Err(ATTEMPTS_USED);
        }
        let (carried, bound) = state
            .usage_until_cut(tail, &self.splicer)
            .zip(self.route.bound(&attempt.candidate))
            .ok_or(NO_UPSTREAM)?;
        let prefill = self.splicer.prefill(carried.usage.output);
        let checking = self.call.check_prefill(&node.host, &attempt.candidate, bound, prefill);
        Ok((carried, checking.await.map_err(Obstacle::as_str)?))
    }
}
