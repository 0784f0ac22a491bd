//! Shadow traffic: sends a copy of a sampled call to another model, measures the response and discards it.
//!
//! A copy starts once the call's own response has, in a task of its own. It is a call of the mesh's principal, so it
//! touches no limit, budget, queue share or receipt of the tenant; it goes only where the tenant's data may. It has a request
//! id of its own, batch priority and one attempt, and is dropped wherever a client's call would wait in a queue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{ModelName, Mono, Priority, RequestId};
use bytes::Bytes;
use edge_call::admission::Admission;
use edge_call::admission::shadow::ShadowRefusal;
use edge_call::dispatch::Dispatcher;
use edge_call::settle::{CallHook, CallState, OpenCall, Settlement};
use edge_core::plan::{ModelCandidate, ModelRole, ResolvedRoute};
use edge_front::snapshot::Principal;
use edge_front::tokenize::Sampling;
use edge_route::arrival::origin::CallOrigin;
use edge_route::arrival::{Arrival, RequestHead};
use edge_route::context::NodeContext;
use edge_route::convert::{self, ParsedCall};
use edge_route::destination::{Approach, Denial, Scenario, Sender};
use edge_route::request::{CallRequest, RequestDetails};
use edge_route::routing::{self, CallRoute, RouteError, Router, RoutingContext};
use runtime::Lock;
use telemetry::metrics::{ShadowMeasures, ShadowMetrics};
use wire::catalog::Model;
use wire::catalog::policy::ShadowTraffic;
use wire::ledger::Receipt;

/// The largest request body that is copied, in bytes.
const MAX_BODY_BYTES: usize = 1 << 20;
/// The bytes of all copied bodies in flight.
const MAX_TOTAL_BYTES: usize = 16 << 20;

/// The reason why a sampled call is not copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
enum DropReason {
    /// The call has tools, media or stored state, or the shadow model cannot or may not take it.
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
        self.into_str()
    }
}

impl From<ShadowRefusal> for DropReason {
    fn from(refusal: ShadowRefusal) -> Self {
        match refusal {
            ShadowRefusal::Busy => Self::Busy,
            ShadowRefusal::Budget => Self::Budget,
        }
    }
}

/// The stages that a copy passes, and the copies that are in flight.
#[derive(Debug)]
pub struct ShadowSender {
    node: Arc<NodeContext>,
    router: Arc<Router>,
    admission: Arc<Admission>,
    dispatcher: Arc<Dispatcher>,
    settlement: Arc<Settlement>,
    load: ShadowLoad,
}

/// A copy that is not admitted yet.
struct ShadowCopy {
    request: CallRequest,
    /// The original's body, which counts against its tenant's memory until it is copied.
    body: Bytes,
    candidate: Arc<ModelCandidate>,
    pair: Arc<ShadowPair>,
}

impl ShadowSender {
    pub fn new(
        node: &Arc<NodeContext>,
        router: &Arc<Router>,
        admission: &Arc<Admission>,
        dispatcher: &Arc<Dispatcher>,
        settlement: &Arc<Settlement>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            admission: Arc::clone(admission),
            dispatcher: Arc::clone(dispatcher),
            settlement: Arc::clone(settlement),
            load: ShadowLoad::default(),
        }
    }

    /// Samples a call whose response has started, and starts its copy. Never waits.
    pub fn sample(self: &Arc<Self>, call: &ParsedCall, state: &mut CallState) {
        let Some(open) = state
            .view()
            .filter(|open| open.caller.principal().allows_shadow && open.arrival.resumption().is_none())
        else {
            return;
        };
        let is_sampled = |settings: &&ShadowTraffic| {
            self.node.rng.next_u64() % u64::from(ShadowTraffic::ALL_CALLS) < u64::from(settings.per_million)
        };
        let Some(settings) = settings(open, call).filter(is_sampled) else { return };
        match ShadowCopy::of(self, open, call, settings) {
            Ok((copy, slot)) => {
                state.add_hook(Arc::new(ShadowRole::Primary(Arc::clone(&copy.pair))));
                let sender = Arc::clone(self);
                drop(self.node.host.spawn("shadow", async move {
                    tokio::select! {
                        biased;
                        () = sender.node.draining.requested() => {}
                        () = Box::pin(copy.run(&sender)) => {}
                    }
                    drop(slot);
                }));
            }
            Err(reason) => self.node.metrics.shadow.sampled(&settings.model, reason.as_str()),
        }
    }
}

/// The shadow of the route that the call names, or else of the model that serves it.
fn settings<'a>(open: &'a OpenCall, call: &ParsedCall) -> Option<&'a ShadowTraffic> {
    let snapshot = open.caller.snapshot();
    let route = open
        .caller
        .routes()
        .find(call.model())
        .and_then(|resolved_route| snapshot.catalog().routes.get(resolved_route.name()));
    // A private route may have the name of the model that another tenant calls.
    let route = route.filter(|route| open.caller.routes().has_route(&route.name));
    let of_model = || open.attempts.last.as_ref()?.0.candidate.model.policy.shadow.as_ref();
    route.and_then(|route| route.policy.shadow.as_ref()).or_else(of_model)
}

impl ShadowCopy {
    fn of(
        sender: &ShadowSender,
        open: &OpenCall,
        call: &ParsedCall,
        settings: &ShadowTraffic,
    ) -> Result<(Self, ShadowSlot), DropReason> {
        let original = &open.arrival;
        let snapshot = open.caller.snapshot();
        let body = call
            .body_to_copy()
            .filter(|_body| !open.details.has_stored_state)
            .ok_or(DropReason::Ineligible)?;
        let candidate = open.caller.routes().model(settings.model.as_str()).ok_or(DropReason::Ineligible)?;
        let route = ResolvedRoute::of_model(Arc::clone(candidate));
        Sender { caller: &open.caller, name: call.model(), scenario: Scenario::Exempt, call: Some(call) }
            .check(candidate, Approach::new(&route, ModelRole::Shadow, candidate))
            .map_err(|denial| {
                if denial == Denial::Residency { DropReason::Residency } else { DropReason::Ineligible }
            })?;
        if competes(open, call, &candidate.model) {
            return Err(DropReason::SharedUpstream);
        }
        let mut budgets = snapshot.model_budgets().of_shadow(candidate);
        if budgets.is_empty() {
            return Err(DropReason::Budget);
        }
        if base::mutant!(ShadowPaidByTenant) {
            budgets.extend(open.caller.principal().budgets.iter().cloned());
        }
        if is_busy(sender) {
            return Err(DropReason::Busy);
        }
        let slot = sender.load.acquire(settings, body.len())?;
        let request = RequestId::new(sender.node.host.wall(), sender.node.rng.next_u128());
        let target = original.target.clone();
        let headers = original.upstream_headers();
        let head = RequestHead {
            request,
            key: original.key,
            target,
            connection: Arc::clone(&original.connection),
            headers,
        };
        let arrival = Arrival::new(&sender.node, head, CallOrigin::Shadow(original.request))
            .map_err(|_bad_header| DropReason::Ineligible)?;
        let caller = open.caller.replaced_by(Principal::of_mesh(Priority::Batch, budgets));
        let pair = Arc::new(ShadowPair::new(sender.node.metrics.shadow.clone()));
        let request = CallRequest { arrival, caller, details: RequestDetails::default() };
        Ok((Self { request, body: body.clone(), candidate: Arc::clone(candidate), pair }, slot))
    }

    async fn run(self, sender: &ShadowSender) {
        let model = self.candidate.model.name.clone();
        let metrics = &sender.node.metrics.shadow;
        let (call, mut route, state) = match self.admit(sender).await {
            Ok(admitted) => admitted,
            Err(reason) => return metrics.sampled(&model, reason.as_str()),
        };
        metrics.sampled(&model, "sent");
        let _failed = sender.dispatcher.send_once(None, &call, &mut route, state).await;
    }

    async fn admit(
        self,
        sender: &ShadowSender,
    ) -> Result<(Box<ParsedCall>, Box<CallRoute>, CallState), DropReason> {
        let Self { request, body, candidate, pair } = self;
        let CallRequest { arrival, caller, details } = &request;
        let host = &sender.node.host;
        let target = arrival.target.clone();
        let reading = host.compute_if_large(body.len(), move || {
            let call = convert::read(&target, Bytes::copy_from_slice(&body)).ok();
            call.filter(|call| !call.may_have_effects()).map(Box::new)
        });
        let mut call = reading.await.ok().flatten().ok_or(DropReason::Ineligible)?;
        if let Some(parsing) = call.prepare_conversion(host, caller.routes()) {
            parsing.await;
        }
        if call.resolve(caller.routes(), routing::rollouts::with_canaries).is_err() {
            return Err(DropReason::Ineligible);
        }
        let resolved_route = Arc::new(ResolvedRoute::of_model(candidate));
        call.count_tokens(&sender.node, caller, &resolved_route, Sampling::Adaptive).await;
        let route = routing::route_over(
            &resolved_route,
            ModelRole::Shadow,
            &RoutingContext::new(&sender.router, arrival, caller, &call, &details.route_trace),
        )
        .map_err(|error| reason_without_route(&error))?;
        let permit = sender.admission.admit_internal(&request, &call, &route).await?;
        let (state, _headers) =
            sender.settlement.open(request, &call, permit, vec![Arc::new(ShadowRole::Copy(pair))]);
        Ok((call, route, state))
    }
}

/// Whether `shadow` shares a provider or a server with a model that could have served the call.
fn competes(open: &OpenCall, call: &ParsedCall, shadow: &Model) -> bool {
    let served = open.attempts.last.as_ref().map(|(attempt, _bound)| &attempt.candidate);
    let offered =
        call.resolved_route(&open.caller).into_iter().flat_map(|resolved_route| resolved_route.candidates());
    offered.chain(served).any(|candidate| candidate.model.shares_upstream(shadow))
}

/// Whether the edge is stopping, or has used more than half of its slots for calls or for streams.
fn is_busy(sender: &ShadowSender) -> bool {
    let ((calls, streams), limits) =
        (sender.admission.limiter.lock().in_progress(), &sender.node.limits.limits);
    let is_half_used = |used: u32, limit: Option<u32>| limit.is_some_and(|limit| used > limit / 2);
    sender.node.lame_duck.load(Ordering::Relaxed)
        || is_half_used(calls, limits.concurrency)
        || is_half_used(streams, limits.streams)
}

const fn reason_without_route(error: &RouteError) -> DropReason {
    if error.budget().is_some() { DropReason::Budget } else { DropReason::Ineligible }
}

/// A call's side of a [`ShadowPair`].
#[derive(Debug)]
pub(crate) enum ShadowRole {
    Primary(Arc<ShadowPair>),
    Copy(Arc<ShadowPair>),
}

/// A call and its copy. Nothing is recorded if the copy is not admitted.
#[derive(Debug)]
pub(crate) struct ShadowPair {
    metrics: ShadowMetrics,
    primary: Lock<Option<ShadowMeasures>>,
    copy: Lock<Option<ShadowMeasures>>,
}

impl ShadowPair {
    fn new(metrics: ShadowMetrics) -> Self {
        Self { metrics, primary: Lock::default(), copy: Lock::default() }
    }
}

impl CallHook for ShadowRole {
    /// Stores this side's measures.
    fn on_settled(&self, open: &OpenCall, receipt: &Receipt, ended: Mono) {
        let admitted = open.times.admitted.unwrap_or(open.arrival.started);
        let side = match self {
            Self::Primary(pair) => &pair.primary,
            Self::Copy(pair) => &pair.copy,
        };
        *side.lock() = open.attempts.last.as_ref().map(|(attempt, _bound)| ShadowMeasures {
            model: attempt.candidate.model.name.clone(),
            outcome: receipt.outcome,
            first_byte: open.times.first_byte.map(|at| at.since(admitted)),
            total: ended.since(admitted),
            usage: receipt.usage,
            cost: receipt.cost,
        });
    }
}

impl Drop for ShadowPair {
    fn drop(&mut self) {
        if let Some((primary, copy)) = self.primary.lock().take().zip(self.copy.lock().take()) {
            self.metrics.record_pair(&primary, &copy);
        }
    }
}

/// The copies in flight at one edge.
#[derive(Debug, Default)]
pub(crate) struct ShadowLoad(Arc<Lock<CopiesInFlight>>);

/// Counts of the copies in flight. A model without any has no entry.
#[derive(Debug, Default)]
struct CopiesInFlight {
    by_model: BTreeMap<ModelName, u32>,
    bytes: usize,
}

/// One copy's part of the load, which is released on drop.
#[derive(Debug)]
struct ShadowSlot {
    load: Arc<Lock<CopiesInFlight>>,
    model: ModelName,
    bytes: usize,
}

impl ShadowLoad {
    /// Takes a slot for a copy whose body has `bytes`.
    fn acquire(&self, settings: &ShadowTraffic, bytes: usize) -> Result<ShadowSlot, DropReason> {
        if bytes > MAX_BODY_BYTES {
            return Err(DropReason::TooLarge);
        }
        let mut load = self.0.lock();
        if load.by_model.get(&settings.model).is_some_and(|copies| *copies >= settings.concurrency)
            || load.by_model.values().sum::<u32>() >= ShadowTraffic::MAX_CONCURRENCY
            || load.bytes + bytes > MAX_TOTAL_BYTES
        {
            return Err(DropReason::Busy);
        }
        *load.by_model.entry(settings.model.clone()).or_default() += 1;
        load.bytes += bytes;
        Ok(ShadowSlot { load: Arc::clone(&self.0), model: settings.model.clone(), bytes })
    }
}

impl Drop for ShadowSlot {
    fn drop(&mut self) {
        let mut load = self.load.lock();
        load.bytes = load.bytes.saturating_sub(self.bytes);
        match load.by_model.get_mut(&self.model) {
            Some(copies) if *copies > 1 => *copies -= 1,
            Some(_) | None => _ = load.by_model.remove(&self.model),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_bounded_by_model_by_edge_and_by_memory() {
        let to = |model: &str, concurrency| ShadowTraffic {
            model: model.parse().unwrap(),
            per_million: 1,
            concurrency,
        };
        let load = ShadowLoad::default();
        let fill = |settings: &ShadowTraffic, bytes| -> Vec<ShadowSlot> {
            std::iter::from_fn(|| load.acquire(settings, bytes).ok()).collect()
        };
        let few = fill(&to("a", 2), 1);
        let many = fill(&to("b", 256), 1);
        assert_eq!((few.len(), many.len()), (2, 254));
        drop((few, many));
        assert_eq!(fill(&to("a", 256), MAX_BODY_BYTES).len(), 16);
        assert_eq!(load.acquire(&to("a", 1), MAX_BODY_BYTES + 1).err(), Some(DropReason::TooLarge));
        assert!(load.0.lock().by_model.is_empty());
    }
}
