//! Shadow traffic: sends a copy of a sampled call to another model, measures the response and discards it.
//!
//! A copy starts once the call's own response has, in a task of its own. It is a call of the mesh's principal, so it
//! touches no limit, budget, queue share or receipt of the tenant; only the residency is the tenant's. It has a request
//! id of its own, batch priority and one attempt, and is dropped wherever a client's call would wait in a queue.

mod load;
mod pair;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{Code, Priority, RequestId};
use bytes::Bytes;
use edge_core::plan::{ModelCandidate, ResolvedRoute};
use wire::call::CallTail;
use wire::catalog::Model;
use wire::catalog::policy::shadow::ShadowTraffic;
use wire::ledger::Outcome;

use crate::identity::Caller;
use crate::limits::LimitPermits;
use crate::pipeline::admission;
use crate::pipeline::arrival::{self, Arrival};
use crate::pipeline::convert::{self, ParsedCall};
use crate::pipeline::dispatch::{RemainingBody, StartedResponse};
use crate::pipeline::routing::{self, CallRoute, RouteError, RoutingContext};
use crate::pipeline::services::Edge;
use crate::pipeline::settle::{CallState, CallTimes, OpenCall};
use crate::snapshot::Principal;
pub(crate) use load::ShadowLoad;
use load::ShadowSlot;
use pair::ShadowPair;
pub(crate) use pair::ShadowRole;

/// The reason why a sampled call is not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DropReason {
    /// The call has tools, media or stored state, or the shadow model cannot take it.
    Ineligible,
    TooLarge,
    /// The copy would take capacity from a model that the call can be routed to.
    SharedUpstream,
    Residency,
    /// There is no shadow budget, or a budget cannot pay.
    Budget,
    /// The edge or the shadow model is at a limit.
    Busy,
}

impl DropReason {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Ineligible => "ineligible",
            Self::TooLarge => "too_large",
            Self::SharedUpstream => "shared_upstream",
            Self::Residency => "residency",
            Self::Budget => "budget",
            Self::Busy => "busy",
        }
    }
}

/// A copy that is not admitted yet.
struct ShadowCopy {
    arrival: Arrival,
    caller: Caller,
    /// The original's body, which counts against its tenant's memory until it is copied.
    body: Bytes,
    candidate: Arc<ModelCandidate>,
    pair: Arc<ShadowPair>,
}

/// Samples a call whose response has started, and starts its copy. Never waits.
pub(crate) fn sample(edge: &Arc<Edge>, call: &ParsedCall, state: &mut CallState) {
    let Some(open) = state.view().filter(|open| open.caller.principal().allows_shadow) else { return };
    let is_sampled = |settings: &&ShadowTraffic| {
        edge.rng.next_u64() % u64::from(ShadowTraffic::ALL_CALLS) < u64::from(settings.per_million)
    };
    let Some(settings) = settings(open, call).filter(is_sampled) else { return };
    match ShadowCopy::of(edge, open, call, settings) {
        Ok((copy, slot)) => {
            state.set_shadow_role(ShadowRole::Primary(Arc::clone(&copy.pair)));
            let task_edge = Arc::clone(edge);
            drop(edge.host.spawn("shadow", async move {
                tokio::select! {
                    biased;
                    () = task_edge.draining.requested() => {}
                    () = Box::pin(copy.run(&task_edge)) => {}
                }
                drop(slot);
            }));
        }
        Err(reason) => edge.metrics.edge().shadow.sampled(&settings.model, reason.as_str()),
    }
}

/// The shadow of the route that the call names, or else of the model that serves it.
fn settings<'a>(open: &'a OpenCall, call: &ParsedCall) -> Option<&'a ShadowTraffic> {
    let snapshot = open.caller.snapshot();
    let route =
        open.caller.offers().find(call.model()).and_then(|offer| snapshot.catalog().routes.get(offer.name()));
    // A private route may have the name of the model that another tenant calls.
    let route =
        route.filter(|route| snapshot.catalog().offers_route(route, Some(&open.caller.principal().tenant)));
    let of_model = || open.attempt.as_ref()?.0.candidate.model.policy.shadow.as_ref();
    route.and_then(|route| route.policy.shadow.as_ref()).or_else(of_model)
}

impl ShadowCopy {
    fn of(
        edge: &Edge,
        open: &OpenCall,
        call: &ParsedCall,
        settings: &ShadowTraffic,
    ) -> Result<(Self, ShadowSlot), DropReason> {
        let (original, snapshot) = (&open.arrival, open.caller.snapshot());
        // A rule that confines a call to some replicas must not be undone by its copy.
        let may_leave = !original.has_stored_state && call.replica_tags().is_empty();
        let body = call.body_to_copy().filter(|_body| may_leave).ok_or(DropReason::Ineligible)?;
        let candidate = open.caller.offers().model(settings.model.as_str()).ok_or(DropReason::Ineligible)?;
        if competes(open, call, &candidate.model) {
            return Err(DropReason::SharedUpstream);
        }
        let mut budgets = snapshot.model_budgets().of_shadow(&settings.model).to_vec();
        if budgets.is_empty() {
            return Err(DropReason::Budget);
        }
        if base::mutant!(ShadowPaidByTenant) {
            budgets.extend(open.caller.principal().budgets.iter().cloned());
        }
        if is_busy(edge) {
            return Err(DropReason::Busy);
        }
        let slot = edge.shadows.acquire(settings, body.len())?;
        let request = RequestId::new(edge.host.wall(), edge.rng.next_u128());
        let (target, headers) = (original.target.clone(), original.upstream_headers());
        let no_permits = LimitPermits::empty(&edge.limit_queue);
        let start = (request, edge.host.now(), edge.host.wall());
        let arrival = arrival::from_head(
            edge,
            start,
            original.key,
            target,
            &original.connection,
            (headers, no_permits),
        )
        .map_err(|_bad_header| DropReason::Ineligible)?;
        let caller = open.caller.replaced_by(Principal::of_mesh(Priority::Batch, budgets));
        let pair = Arc::new(ShadowPair::new(edge.metrics.edge().shadow.clone(), original.request));
        Ok((Self { arrival, caller, body: body.clone(), candidate: Arc::clone(candidate), pair }, slot))
    }

    async fn run(self, edge: &Arc<Edge>) {
        let (model, metrics) = (self.candidate.model.name.clone(), &edge.metrics.edge().shadow);
        let (call, mut route, mut state) = match self.admit(edge).await {
            Ok(admitted) => admitted,
            Err(reason) => return metrics.sampled(&model, reason.as_str()),
        };
        metrics.sampled(&model, "sent");
        match edge.dispatcher.dispatch_once(&call, &mut route, &mut state).await {
            Ok(started) => discard(edge, started, state).await,
            Err(code) => state.settle_failure(code, code.status()),
        }
    }

    async fn admit(self, edge: &Arc<Edge>) -> Result<(ParsedCall, CallRoute, CallState), DropReason> {
        let Self { arrival, caller, body, candidate, pair } = self;
        let own = Bytes::copy_from_slice(&body);
        drop(body);
        let mut call = convert::read(&arrival.target, own).map_err(|_unreadable| DropReason::Ineligible)?;
        if call.may_have_effects() || call.resolve(caller.offers(), arrival.native_responses).is_err() {
            return Err(DropReason::Ineligible);
        }
        let offer = Arc::new(ResolvedRoute::of_model(candidate));
        call.count_tokens(&edge.token_counter, &edge.host, &offer).await;
        let route = routing::route_over(&offer, &RoutingContext::new(edge, &arrival, &caller, &call))
            .map_err(|error| reason_without_route(&error))?;
        let permit = admission::shadow::admit(edge, (&arrival, &caller), &call, &route).await?;
        let times = CallTimes { admitted: Some(edge.host.now()), ..CallTimes::default() };
        let mut state = CallState::new(edge, arrival, caller, &call, permit, times);
        state.set_shadow_role(ShadowRole::Copy(pair));
        Ok((call, route, state))
    }
}

/// Whether `shadow` shares a provider or a server with a model that could have served the call.
fn competes(open: &OpenCall, call: &ParsedCall, shadow: &Model) -> bool {
    let served = open.attempt.as_ref().map(|(attempt, _bound)| &attempt.candidate);
    let offered = call.offer(&open.caller).into_iter().flat_map(|offer| offer.candidates());
    offered.chain(served).any(|candidate| candidate.model.shares_upstream(shadow))
}

/// Whether the edge is stopping, or has used more than half of its slots for calls or for streams.
fn is_busy(edge: &Edge) -> bool {
    let ((calls, streams), limits) = (edge.limiter.lock().in_progress(), &edge.node_limits.limits);
    let is_half_used = |used: u32, limit: Option<u32>| limit.is_some_and(|limit| used > limit / 2);
    edge.lame_duck.load(Ordering::Relaxed)
        || is_half_used(calls, limits.concurrency)
        || is_half_used(streams, limits.streams)
}

const fn reason_without_route(error: &RouteError) -> DropReason {
    if matches!(error, RouteError::OutsideResidency(_)) {
        DropReason::Residency
    } else if error.budget().is_some() {
        DropReason::Budget
    } else {
        DropReason::Ineligible
    }
}

/// Reads a copy's response to its end, counting it as a relay would, and settles the copy.
async fn discard(
    edge: &Edge,
    StartedResponse { status, start, rest, .. }: StartedResponse,
    mut state: CallState,
) {
    let now = edge.host.now();
    state.on_response_started(status, now);
    if !start.is_empty() {
        state.on_chunk_sent(start.len(), now);
    }
    let tail = match rest {
        RemainingBody::Ended(tail) => {
            state.count_buffered(&start, &tail);
            tail
        }
        RemainingBody::Streaming(mut body) => loop {
            let Some(chunk) = body.next().await else { break body.tail() };
            let now = edge.host.now();
            state.on_chunk_sent(chunk.len(), now);
            if state.on_events(&chunk, now).is_some() {
                break CallTail { outcome: Outcome::Cut, code: Some(Code::BudgetExceeded), ..body.tail() };
            }
        },
    };
    state.settle(tail);
}
