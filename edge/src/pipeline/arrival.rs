//! A call as it arrived: its head is here, its body still on its way.

use std::sync::Arc;

use base::{KeyHash, Mono, RequestId, WallMs};
use edge_core::limits::Ask;
use http::HeaderMap;
use telemetry::trace::Context;
use wire::catalog::Operation;
use wire::idempotency::Digest;

use crate::identity::Unknown;
use crate::ingress::headers::{self, Behalf};
use crate::ingress::{Asks, Via};
use crate::limits::{Passes, Wish};
use crate::pipeline::admission::{Denied, Level};
use crate::pipeline::fallback::Slot;
use crate::pipeline::idempotency::{self, Guard};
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
    pub(crate) asks: Asks,
    /// What to do.
    pub(crate) operation: Operation,
    /// Its caller's key, as the key is known.
    pub(crate) key: Result<KeyHash, Unknown>,
    /// How it came in.
    pub(crate) via: Arc<Via>,
    /// The request's headers.
    pub(crate) headers: HeaderMap,
    /// On whose behalf, as its caller says.
    pub(crate) behalf: Behalf,
    /// The hash of its idempotency key.
    pub(crate) idempotency_key: Option<Digest>,
    /// Its claim to that key, once it has it.
    pub(crate) claim: Option<Arc<Guard>>,
    /// Whether its caller gets the head of its answer: it came by no door.
    pub(crate) sees_head: bool,
    /// Where its answer is kept against an outage, if its route does so.
    pub(crate) slot: Option<Arc<Slot>>,
    /// Whether hops, attempts and timings are asked for.
    pub(crate) debug: bool,
    /// This call's place in its trace.
    pub(crate) trace: Context,
    /// The caller's span.
    pub(crate) parent: Option<u64>,
    /// The node's own limits, taken.
    pub(crate) _pass: Passes,
    /// The call's slot in its tenant's share of the node's calls, once the caller is known.
    pub(crate) share: Option<egress::Gathering>,
}

/// The request is a call: it takes one of the node's places before a byte of its body is read.
pub(crate) fn arrive(
    edge: &Edge,
    request: RequestId,
    key: Result<KeyHash, Unknown>,
    asks: Asks,
    via: &Arc<Via>,
    headers: HeaderMap,
) -> Result<Arrival, Rejection> {
    let (started, at) = (edge.host.now(), edge.host.wall());
    let ask = Ask { enters: true, ..Ask::default() };
    let wish = Wish { level: Level::Node, gate: Arc::clone(&edge.gate), ask };
    let (mut pass, _allowance) = Passes::take(&edge.hall, &[wish], started).map_err(|limited| {
        let denied = Denied::Limit(limited);
        edge.metrics.denied(&denied);
        denied.told(started, at, asks.form.api)
    })?;
    // Whatever becomes of it, the node had to look at it.
    pass.settle(0);
    let (trace, parent) = trace(edge, &headers);
    let via = Arc::clone(via);
    let behalf = headers::behalf(&headers)?;
    let idempotency_key = idempotency::key(&headers)?;
    Ok(Arrival {
        request,
        started,
        at,
        operation: asks.verb.operation(),
        asks,
        key,
        via,
        headers,
        behalf,
        idempotency_key,
        claim: None,
        sees_head: false,
        slot: None,
        debug: false,
        trace,
        parent,
        _pass: pass,
        share: None,
    })
}

/// The call's place in its caller's trace, or a new trace. A trace that no span of ours goes to is left as it came.
fn trace(edge: &Edge, headers: &HeaderMap) -> (Context, Option<u64>) {
    let brought = headers.get("traceparent").and_then(|value| Context::parse(value.to_str().ok()?));
    match brought {
        Some(caller) if edge.tracer.traces(caller) => (caller.child(edge.dice.draw()), Some(caller.span)),
        Some(caller) => (caller, None),
        None => {
            let (wide, narrow) = (edge.dice.draw_wide(), edge.dice.draw());
            let sampled = edge.tracer.is_on() && narrow % 1_000 < u64::from(edge.traced_per_mille);
            (Context::root((wide, narrow), sampled), None)
        }
    }
}
