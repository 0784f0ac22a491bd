//! A call as it arrived: its head is here, its body still on its way.

use std::sync::Arc;

use base::{KeyHash, Mono, RequestId, WallMs};
use edge_core::limits::Cost;
use http::HeaderMap;
use telemetry::trace::TraceContext;
use wire::catalog::Operation;
use wire::idempotency::ShortDigest;

use crate::identity::AuthError;
use crate::ingress::headers::{self, Attribution};
use crate::ingress::{CallTarget, ConnectionInfo};
use crate::limits::{LimitPermits, LimitRequest};
use crate::pipeline::admission::{AdmissionError, LimitLevel};
use crate::pipeline::fallback::StaleCacheSlot;
use crate::pipeline::idempotency::{self, ClaimGuard};
use crate::pipeline::services::Edge;
use crate::rejection::Rejection;

/// A call as it arrived; its body is still on its way.
#[derive(Debug)]
pub(crate) struct Arrival {
    /// Which call.
    pub(crate) request: RequestId,
    /// When its first byte came in.
    pub(crate) started: Mono,
    /// The same, on the wall clock.
    pub(crate) at: WallMs,
    /// What its path says of it.
    pub(crate) target: CallTarget,
    /// What to do.
    pub(crate) operation: Operation,
    /// Its caller's key, as the key is known.
    pub(crate) key: Result<KeyHash, AuthError>,
    /// How it came in.
    pub(crate) connection: Arc<ConnectionInfo>,
    /// The request's headers.
    pub(crate) headers: HeaderMap,
    /// On whose behalf, as its caller says.
    pub(crate) attribution: Attribution,
    /// The hash of its idempotency key.
    pub(crate) idempotency_key: Option<ShortDigest>,
    /// Its claim to that key, once it has it.
    pub(crate) claim: Option<Arc<ClaimGuard>>,
    /// Whether its caller gets the head of its answer: it came by no door.
    pub(crate) client_sees_headers: bool,
    /// Where its answer is kept against an outage, if its route does so.
    pub(crate) stale_slot: Option<Arc<StaleCacheSlot>>,
    /// Whether hops, attempts and timings are asked for.
    pub(crate) debug: bool,
    /// This call's place in its trace.
    pub(crate) trace: TraceContext,
    /// The caller's span.
    pub(crate) parent: Option<u64>,
    /// The node's own limits, taken.
    pub(crate) _node_permits: LimitPermits,
    /// The call's slot in its tenant's share of the node's calls, once the caller is known.
    pub(crate) share: Option<egress::BodyBuffer>,
}

/// The request is a call: it takes one of the node's places before a byte of its body is read.
pub(crate) fn arrive(
    edge: &Edge,
    request: RequestId,
    key: Result<KeyHash, AuthError>,
    target: CallTarget,
    connection: &Arc<ConnectionInfo>,
    headers: HeaderMap,
) -> Result<Arrival, Rejection> {
    let (started, at) = (edge.host.now(), edge.host.wall());
    let cost = Cost { is_new_call: true, ..Cost::default() };
    let limit_request = LimitRequest { level: LimitLevel::Node, limiter: Arc::clone(&edge.limiter), cost };
    let (mut pass, _allowance) = LimitPermits::acquire(&edge.limit_queue, &[limit_request], started)
        .map_err(|limited| {
            let denied = AdmissionError::Limit(limited);
            edge.metrics.denied(&denied);
            denied.into_rejection(started, at, target.form.api)
        })?;
    // Whatever becomes of it, the node had to look at it.
    pass.settle(0);
    let (trace, parent) = trace(edge, &headers);
    let connection = Arc::clone(connection);
    let attribution = headers::parse_attribution(&headers)?;
    let idempotency_key = idempotency::key(&headers)?;
    Ok(Arrival {
        request,
        started,
        at,
        operation: target.verb.operation(),
        target,
        key,
        connection,
        headers,
        attribution,
        idempotency_key,
        claim: None,
        client_sees_headers: false,
        stale_slot: None,
        debug: false,
        trace,
        parent,
        _node_permits: pass,
        share: None,
    })
}

/// The call's place in its caller's trace, or a new trace. A trace that no span of ours goes to is left as it came.
fn trace(edge: &Edge, headers: &HeaderMap) -> (TraceContext, Option<u64>) {
    let inbound = headers.get("traceparent").and_then(|value| TraceContext::parse(value.to_str().ok()?));
    match inbound {
        Some(caller) if edge.tracer.is_exported(caller) => {
            (caller.child(edge.rng.next_u64()), Some(caller.span))
        }
        Some(caller) => (caller, None),
        None => {
            let (wide, narrow) = (edge.rng.next_u128(), edge.rng.next_u64());
            let sampled = edge.tracer.is_enabled() && narrow % 1_000 < u64::from(edge.traced_per_mille);
            (TraceContext::root((wide, narrow), sampled), None)
        }
    }
}
