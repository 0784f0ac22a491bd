//! Serves a cache hit. It is settled like any call, with a receipt that has no cost and states the amount saved.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, ModelName, NanoUsd, RequestId, Usage};
use bytes::Bytes;
use edge_call::admission::AdmissionPermit;
use edge_call::settle::{CallHook, CallHooks, CallState, Settlement};
use edge_front::ingress::event_stream::{disable_buffering, has_end_mark, is_event_stream};
use edge_front::ingress::{BodyEnd, BodySender, ResponseBody, headers};
use edge_route::context::NodeContext;
use edge_route::convert::ParsedCall;
use edge_route::request::CallRequest;
use http::header::AGE;
use http::{HeaderValue, Response};
use telemetry::metrics::CacheResult;
use wire::call::CallTail;
use wire::ledger::{Outcome, Receipt};
use wire::siblings::ResponseOrigin;

use super::slot::{CacheSlot, StreamReader};
use super::store::CacheEntry;
use super::{CACHE_STATUS, CachedResponse, reshape};

const COLLAPSED: HeaderValue = HeaderValue::from_static("portolan; fwd=miss; collapsed");

/// An admitted request that needs no upstream call of its own.
#[derive(Debug)]
pub struct CacheHit {
    pub(super) source: HitSource,
    pub(super) permit: AdmissionPermit,
    pub(super) route: ModelName,
}

#[derive(Debug)]
pub(super) enum HitSource {
    /// An entry, and its response in the requested form.
    Stored {
        response: CachedResponse,
        entry: Arc<CacheEntry>,
        age: Duration,
        ttl: Duration,
        result: CacheResult,
    },
    /// The stream of an identical request in flight.
    Stream(StreamReader),
}

/// The earlier request whose response a hit gets.
#[derive(Clone, Debug)]
struct OriginalRequest {
    node: Arc<NodeContext>,
    state: OriginalState,
}

#[derive(Clone, Debug)]
enum OriginalState {
    Stored(Arc<CacheEntry>),
    InFlight(Arc<CacheSlot>),
}

impl CacheHit {
    pub fn respond(
        self,
        settlement: &Arc<Settlement>,
        request: CallRequest,
        call: ParsedCall,
        mut hooks: CallHooks,
    ) -> Response<ResponseBody> {
        let Self { source, permit, route } = self;
        let node = &settlement.node;
        let (original, result) = match &source {
            HitSource::Stored { entry, result, .. } => (OriginalState::Stored(Arc::clone(entry)), *result),
            HitSource::Stream(reader) => {
                (OriginalState::InFlight(Arc::clone(&reader.slot)), CacheResult::Collapsed)
            }
        };
        node.metrics.cache.count(&route, result);
        let original = OriginalRequest { node: Arc::clone(node), state: original };
        let original_id = original.id();
        hooks.push(Arc::new(original));
        let (mut state, admission_headers) = settlement.open(request, &call, permit, hooks);
        let now = node.host.now();
        state.set_replay_of(original_id, 0);
        state.on_response_started(200, now);
        let debug_header = state.debug_header(None);
        let mut response = match source {
            HitSource::Stored { response, age, ttl, .. } => {
                let left = ttl.saturating_sub(age).as_secs();
                let hit = (result == CacheResult::Hit).then(|| format!("portolan; hit; ttl={left}"));
                let status = hit.and_then(|hit| hit.try_into().ok()).unwrap_or(COLLAPSED);
                let body = response.stored.body.clone();
                let response = response.into_response([(CACHE_STATUS, status), (AGE, age.as_secs().into())]);
                state.on_chunk_sent(body.len(), now);
                match settle(&mut state, None).filter(|_comment| is_event_stream(response.headers())) {
                    Some(cost) => response.map(|_plain| ResponseBody::buffered([body, cost].concat().into())),
                    None => response,
                }
            }
            HitSource::Stream(reader) => follow(node, reader, state),
        };
        response.headers_mut().insert(headers::COST, HeaderValue::from_static("0"));
        let mut response = admission_headers.add_to(response);
        response.headers_mut().extend(debug_header.map(|value| (headers::DEBUG, value)));
        response
    }
}

/// Sends another request's stream from its start.
fn follow(node: &Arc<NodeContext>, reader: StreamReader, state: CallState) -> Response<ResponseBody> {
    let head = CachedResponse { request: reader.slot.request, stored: reader.head.as_ref().clone() };
    let mut response = head.into_response([(CACHE_STATUS, COLLAPSED)]);
    let has_events = is_event_stream(response.headers());
    let own = Arc::clone(node);
    if has_events {
        disable_buffering(response.headers_mut());
    }
    response.map(|_empty| {
        ResponseBody::streaming(&node.stall_monitor, |sender| async move {
            let (end, cost) = relay(&own, reader, state, &sender).await;
            sender.send(cost.filter(|_cost| has_events).unwrap_or_default()).await;
            end
        })
    })
}

async fn relay(
    node: &NodeContext,
    mut reader: StreamReader,
    mut state: CallState,
    sender: &BodySender,
) -> (BodyEnd, Option<Bytes>) {
    let mut cost = None;
    loop {
        let next = reader.next().await;
        let is_complete = reader.slot.origin.get().is_some();
        let chunk = match next {
            Ok(chunk) => reshape::without_own_comments(reader.slot.terms.form, chunk),
            Err(end) => {
                let is_cut = !is_complete || end == BodyEnd::Aborted;
                let code = is_cut.then(|| reader.slot.failure.get().copied().unwrap_or(Code::UpstreamCut));
                return (end, cost.or_else(|| settle(&mut state, code)));
            }
        };
        state.on_chunk_sent(chunk.len(), node.host.now());
        // Clients disconnect at the end mark.
        if is_complete && has_end_mark(&chunk) {
            cost = settle(&mut state, None);
        }
        sender.send(chunk).await;
    }
}

/// Returns the comment with the cost, if the client asked for it.
fn settle(state: &mut CallState, code: Option<Code>) -> Option<Bytes> {
    let outcome = if code.is_some() { Outcome::Cut } else { Outcome::Complete };
    let tail = CallTail::without_usage(outcome, code, false, Vec::new());
    state.settle(CallTail { usage: Some(Usage::default()), ..tail }).comment()
}

impl OriginalRequest {
    fn id(&self) -> RequestId {
        match &self.state {
            OriginalState::Stored(entry) => entry.response.request,
            OriginalState::InFlight(slot) => slot.request,
        }
    }
}

impl CallHook for OriginalRequest {
    /// Marks a receipt as that of a hit, and counts the saving. Only a complete response saves anything.
    fn amend_receipt(&self, receipt: &mut Receipt) {
        let (route, origin): (_, Option<&ResponseOrigin>) = match &self.state {
            OriginalState::Stored(entry) => (&entry.route, Some(&entry.origin)),
            OriginalState::InFlight(slot) => (&slot.terms.route, slot.origin.get()),
        };
        let saved =
            origin.filter(|_| receipt.outcome == Outcome::Complete).map_or(NanoUsd(0), |origin| origin.cost);
        if let Some(origin) = origin {
            receipt.model = Some(origin.model.clone());
        }
        receipt.served_by = Some("cache".to_owned());
        receipt.routing.saved = Some(saved);
        self.node.metrics.cache.record_saving(route, saved);
    }
}
