//! Dispatch and retries: sends attempts until one responds. An attempt goes to a replica in this region, a peer
//! region's edge, a provider directly, or central's relay.
//!
//! The `retry` module decides each retry. It applies the policy in `edge_core::retry` and takes one retry from
//! the node's retry budget. A retry goes at once to the next path or model. If none is left, the call queues at the
//! first target that was full, or retries the same target after a backoff. Within one attempt, `hedge` may race a
//! second copy in another region.
//!
//! An attempt whose history the upstream rejects is repaired and repeated at once, outside that policy and budget.
//!
//! No response byte reaches the client during dispatch, and nothing is retried once it has returned a response. An
//! interrupted stream may be dispatched again with its text as a prefill (`respond::continuer`).
//! Dropping the future cancels the attempt in progress at every hop.

mod accounts;
pub mod copies;
mod count;
mod failure;
mod first_byte;
mod hedge;
mod internal;
mod mcp;
mod mutants;
mod pool_sync;
mod preview;
mod probes;
mod quotes;
mod relays;
mod retry;
mod siblings;

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Role};
use edge_core::bound::CostBound;
use edge_core::plan::{NodeLink, NodeLinks, TargetAttempt, UpstreamPath};
use edge_core::retry::RetryBudget;
use edge_front::limits::LimitRefusal;
use edge_front::rejection::Rejection;
use edge_link::regions::reachability::LinkView;
use edge_link::regions::{PlannedAttempt, RegionSteering, SteeringContext};
use edge_route::arrival::origin::CallOrigin;
use edge_route::context::NodeContext;
use edge_route::convert::repair::HistoryRepair;
use edge_route::convert::response::ResponseTranslator;
use edge_route::convert::{self, AttemptParams, OutboundCall, OutboundError, ParsedCall};
use edge_route::routing::filters::ExclusionReason;
use edge_route::routing::{CallRoute, Router};
use egress::{CallError, CallResult, Egress, InProcessRelay, Payload, Upstream};
use runtime::{BoxFuture, Host, Lock};
use telemetry::metrics::EdgeMetrics;
use upstream::WaitOutcome;
use wire::call::{CallHead, CallPurpose};

use crate::admission::rejections::limit_rejection;
use crate::settle::{CallState, OpenCall};
pub use first_byte::{RemainingBody, StartedResponse};
pub(crate) use pool_sync::PoolSync;
use retry::{EndedAttempt, FailureHistory};

/// Sends attempts to upstreams and other nodes, and decides on retries.
#[derive(Debug)]
pub struct Dispatcher {
    host: Host,
    egress: Egress,
    pool_sync: PoolSync,
    /// Providers that this edge calls itself. Other nodes are never served from it.
    providers: Egress,
    own_relay: Option<InProcessRelay>,
    links: mesh::PeerLinks,
    router: Arc<Router>,
    view: LinkView,
    regions: Arc<RegionSteering>,
    retry_budget: Lock<RetryBudget>,
    relay_failures: relays::RelayFailures,
}

/// Whether the call is a line that returns to its batch after a failure with `code`.
pub fn is_deferred(state: &CallState, code: Code) -> bool {
    state.view().and_then(|open| open.arrival.origin.batch()).is_some_and(|line| line.defers_on(code))
}

impl Dispatcher {
    pub fn new(
        node: &NodeContext,
        router: &Arc<Router>,
        egress: Egress,
        options: egress::EgressOptions,
        links: mesh::PeerLinks,
    ) -> Self {
        let host = &node.host;
        Self {
            host: host.clone(),
            egress,
            pool_sync: PoolSync::new(host, &node.snapshots),
            providers: Egress::new(host, options),
            own_relay: node.own_relay.clone(),
            links,
            router: Arc::clone(router),
            view: router.view.clone(),
            regions: Arc::clone(&router.regions),
            retry_budget: Lock::new(RetryBudget::new(host.now())),
            relay_failures: relays::RelayFailures::default(),
        }
    }

    /// This edge's view of regions.
    pub const fn regions(&self) -> &Arc<RegionSteering> {
        &self.regions
    }

    /// The client for this region's replicas.
    pub const fn egress(&self) -> &Egress {
        &self.egress
    }

    /// Tracks which configuration [`Self::egress`] holds.
    pub const fn pool_sync(&self) -> &PoolSync {
        &self.pool_sync
    }

    /// The client for the providers that this edge calls itself.
    pub const fn providers(&self) -> &Egress {
        &self.providers
    }

    /// Replaces the providers that this edge calls itself.
    pub fn install_providers(&self, upstreams: Vec<Upstream>) {
        let names = upstreams.iter().map(|upstream| upstream.name.clone()).collect();
        self.providers.install(upstreams);
        self.view.set_direct(names);
    }

    /// The links as last seen.
    pub fn links(&self) -> Arc<NodeLinks> {
        self.view.load()
    }

    /// Connections to other nodes.
    pub const fn mesh(&self) -> &mesh::PeerLinks {
        &self.links
    }

    /// Memory budget for buffered responses.
    pub fn response_memory(&self) -> &egress::MemoryBudget {
        self.egress.response_memory()
    }

    /// Sets the gauges of links and upstreams before a scrape.
    pub fn update_gauges(&self, metrics: &EdgeMetrics) {
        metrics.set_link_rtts(&self.links.rtts());
        metrics.instances_ejected.set(i64::try_from(self.ejected_instances()).unwrap_or(i64::MAX));
        metrics.set_replica_memory(self.egress.replica_memory());
    }

    /// The number of this region's model servers that the circuit breaker has ejected.
    pub fn ejected_instances(&self) -> u64 {
        self.egress.instances().iter().filter(|instance| !instance.serving).count() as u64
    }

    /// Sends attempts until one responds, and records each in the call's state.
    ///
    /// # Errors
    /// [`Rejection`] with the last failure, or because there was no target.
    pub async fn dispatch(
        self: &Arc<Self>,
        call: &ParsedCall,
        route: &mut CallRoute,
        state: &mut CallState,
    ) -> Result<StartedResponse, Rejection> {
        self.retry_budget.lock().deposit();
        let mut next = self.next(route);
        let mut failures = None::<Box<FailureHistory>>;
        let mut limit_error = None;
        let mut conversion_error = None;
        while let Some((mut planned, queue_timeout)) = next {
            let attempt = &planned.attempt;
            let bound = *route.bound(&attempt.candidate).ok_or_else(no_target)?;
            let limited = state.acquire_model_limit(route, &attempt.candidate).await.err();
            if limited.is_some() || !state.renew_provider_holds(attempt).await {
                let reason =
                    limited.as_ref().map_or(ExclusionReason::HoldNotRenewed, |_| ExclusionReason::ModelLimit);
                limit_error = limited.or(limit_error);
                route.exclude_models(&[attempt.candidate.index], &reason);
                next = self.next(route);
                continue;
            }
            let repair =
                failures.as_ref().map(|failures| failures.repairs.at(&attempt.candidate)).unwrap_or_default();
            let body = (repair, call.write_on_pool(&self.host, &attempt.candidate, &bound, repair).await);
            let prefill = state.view().and_then(OpenCall::prefill);
            let converted =
                match (self.outbound(state, call, (attempt, &bound), queue_timeout, body), prefill) {
                    (Ok(outbound), Some(prefill)) => {
                        Box::pin(outbound.with_prefill(&self.host, prefill)).await
                    }
                    (converted, _) => converted,
                };
            let outbound = match converted {
                Ok(outbound) => outbound,
                Err(OutboundError::DeadlineExceeded) => return Err(deadline_exceeded()),
                Err(OutboundError::Unsupported(why)) => {
                    conversion_error.get_or_insert(why);
                    route.exclude_models(&[attempt.candidate.index], &ExclusionReason::Conversion);
                    next = self.next(route);
                    continue;
                }
            };
            let is_translated = outbound.translation.as_ref().is_some_and(ResponseTranslator::converts);
            let failed = match self.attempt(&mut planned, (outbound, &bound), call, route, state).await {
                Ok(started) => {
                    let target = (&planned.attempt, &bound);
                    if base::mutant!(AskedBehindAnswer)
                        && let Ok(again) = self.outbound(state, call, target, queue_timeout, (repair, None))
                    {
                        self.send_duplicate(*again);
                    }
                    return Ok(started);
                }
                Err(failed) => failed,
            };
            let ended = EndedAttempt { planned, queue_timeout, bound, is_translated, failed };
            next = Box::pin(self.after_failure(ended, failures.get_or_insert_default(), call, route, state))
                .await;
        }
        let limit_error =
            limit_error.map(|limited: Box<LimitRefusal>| limit_rejection(&limited, self.host.now()));
        let conversion_error = conversion_error.map(Rejection::from);
        let failure = failures.and_then(|failures| failures.last.into_failure());
        let rejection = failure.map(Rejection::from).or(conversion_error).or(limit_error);
        Err(explain_unavailable(rejection.unwrap_or_else(no_target), route.steering_context()))
    }

    fn next(&self, route: &mut CallRoute) -> Option<(PlannedAttempt, Duration)> {
        route.next(&self.view.load(), &self.regions).map(|planned| (planned, Duration::ZERO))
    }

    /// Runs one attempt until its response starts. If a hedge responds first, `planned` is replaced by the hedge.
    async fn attempt(
        self: &Arc<Self>,
        planned: &mut PlannedAttempt,
        (mut outbound, bound): (Box<OutboundCall>, &CostBound),
        call: &ParsedCall,
        route: &mut CallRoute,
        state: &mut CallState,
    ) -> Result<StartedResponse, Box<CallError>> {
        let head = &mut outbound.head;
        head.retries = route.retries_left(&planned.attempt.candidate);
        self.avoid_failed_relay(&mut planned.attempt, &head.tenant, route);
        state.begin_attempt(&planned.attempt, *bound, outbound.losses);
        route.trace_attempt(planned);
        if !state.record_intent(head.queue_timeout_ms > 0) {
            let why = "This node cannot record the request on its disk. Retry shortly.";
            return Err(CallError::aborted(Code::StorageFull, why, false));
        }
        let account = self.choose_account(head, &planned.attempt, call, route, state);
        let mut in_flight = self.regions.begin(planned, head);
        state.set_outstanding(self.router.scores.count(
            &planned.attempt.candidate,
            head,
            route.score_context(),
        ));
        // A batch provokes refusals and may use a slow tier, which say nothing of what other calls would get.
        let is_probe = state.view().is_some_and(|open| matches!(open.arrival.origin, CallOrigin::Probe));
        let is_typical = !route.is_pinned() && head.batch_line.is_none() && !is_probe;
        let scored_attempt = is_typical
            .then(|| self.router.scores.begin(&planned.attempt.candidate, head, route.score_context()))
            .flatten();
        let observed = (route.has_choice() && is_typical)
            .then(|| self.router.standings.begin(&planned.attempt.candidate, call, head));
        let tenant = head.tenant.clone();
        let wait = (!is_probe).then(|| self.begin_wait(&planned.attempt, head, call, route)).flatten();
        self.start_probes(call, route, state);
        let mut sent = if planned.may_fail_over() && self.own_relay_at(&planned.attempt.path).is_none() {
            // Boxed, so that calls with no alternative do not carry its state.
            Box::pin(self.send_hedged(
                (planned, &mut in_flight),
                (outbound.head, outbound.body),
                route,
                state,
            ))
            .await
        } else {
            self.send(&planned.attempt.path, (outbound.head, outbound.body), Some(state)).await
        };
        if let Some(wait) = wait {
            wait.end(
                &planned.attempt,
                WaitOutcome::of(sent.as_ref().err().map(|failed| failed.failure.code)),
            );
        }
        let mut started = match sent {
            Ok(ref mut reply) => {
                self.relay_failures.clear(&planned.attempt);
                quotes::record_notes(&self.host, reply, call, state).await;
                self.confirm_account(&account, reply.provider_key.as_ref(), &planned.attempt, route);
                state.set_provider_key(reply.provider_key.take());
                state.set_replica(reply.replica.take());
                account.tag_response(&mut outbound.translation, &planned.attempt, call, route, state);
                first_byte::read_start(
                    &self.host,
                    reply,
                    call.streams_response(),
                    outbound.translation.as_ref(),
                    (self.response_memory(), &tenant),
                    state.progress_mut(),
                )
                .await
            }
            // The provider's health is unknown while another relay may reach it.
            Err(failed) if self.blame_relay(&planned.attempt, &tenant, &failed, route) => return Err(failed),
            Err(failed) => Err(failed),
        };
        let outcome = started.as_ref().map(StartedResponse::tail).map_err(AsRef::as_ref);
        match (&mut in_flight, outcome) {
            (Some(in_flight), Ok(tail)) => {
                in_flight.record_response(tail.and_then(|tail| tail.usage.as_ref()));
            }
            (Some(in_flight), Err(failed)) => in_flight.record_failure(failed),
            (None, _) => {}
        }
        if let Some(scored_attempt) = scored_attempt {
            scored_attempt.end(outcome);
        }
        if observed.is_some() || planned.attempt.path.is_provider() {
            state.watch_output(observed.is_some());
        }
        if let Some(observed) = observed {
            self.router.standings.end(observed, &planned.attempt.path, outcome.err());
        }
        if let Some((started, open)) = started.as_mut().ok().zip(state.view()) {
            route.announce(&planned.attempt.candidate, open.caller.routes(), &mut started.headers);
        }
        state.set_in_flight(in_flight.filter(|_| started.is_ok()));
        started
    }

    fn outbound(
        &self,
        state: &CallState,
        call: &ParsedCall,
        target: (&TargetAttempt, &CostBound),
        queue_timeout: Duration,
        (repair, written): (HistoryRepair, Option<convert::large::WrittenCall>),
    ) -> Result<Box<OutboundCall>, OutboundError> {
        let open = state.view().ok_or(OutboundError::DeadlineExceeded)?;
        let number = open.attempts.count + 1;
        let now = self.host.now();
        let elapsed = now.since(open.times.fallback_started.unwrap_or(open.arrival.started));
        let attempt = AttemptParams { number, trace: open.span_of(number), elapsed, queue_timeout, repair };
        let mut outbound = convert::outbound(&open.arrival, &open.caller, call, target, attempt, written)?;
        let since_arrival = now.since(open.arrival.started);
        open.arrival.overrides.apply_timeouts(&mut outbound.head, since_arrival)?;
        let is_converted = outbound.translation.as_ref().is_some_and(ResponseTranslator::converts);
        if let Some(mode) = open.arrival.background_at(&target.0.candidate.model)
            && target.0.path.is_provider()
            && !is_converted
        {
            outbound.head.purpose = CallPurpose::Background(mode);
        }
        if let Some(resumption) = open.arrival.resumption() {
            let purpose = &mut outbound.head.purpose;
            if !matches!(purpose, CallPurpose::Background(_))
                || target.0.candidate.model.name != resumption.model
            {
                let why =
                    dialect::canon::ConversionError::new("model", "no longer runs background responses");
                return Err(OutboundError::Unsupported(why.into()));
            }
            *purpose = CallPurpose::Resumption(Box::new(resumption.at_provider.clone()));
        }
        open.mark_continuation(&mut outbound);
        Ok(Box::new(outbound))
    }

    /// Sends one copy of an attempt. A hedge passes no `state`, so its progress is not tracked.
    fn send<'a>(
        &'a self,
        path: &'a UpstreamPath,
        (head, body): (CallHead, Payload),
        mut state: Option<&'a mut CallState>,
    ) -> BoxFuture<'a, CallResult> {
        if let Some(relay) = self.own_relay_for(path, &head) {
            if let Some(state) = &mut state {
                state.on_connected(self.host.now());
            }
            return relay.serve(head, body, state.and_then(CallState::progress_mut));
        }
        match path {
            UpstreamPath::Local if self.egress.serves(head.serve_at, &head.model) => {
                self.egress.serve(head, body, state.and_then(CallState::progress_mut))
            }
            UpstreamPath::Local => Box::pin(async move {
                self.pool_sync.wait().await;
                self.egress.serve(head, body, state.and_then(CallState::progress_mut)).await
            }),
            UpstreamPath::Direct => self.providers.serve(head, body, state.and_then(CallState::progress_mut)),
            UpstreamPath::Peer(link) | UpstreamPath::Central(link) => {
                Box::pin(self.forward(link, (head, body), state))
            }
        }
    }

    /// The relay in this process, if `path` leads straight to it.
    fn own_relay_at(&self, path: &UpstreamPath) -> Option<&InProcessRelay> {
        let UpstreamPath::Central(link) = path else { return None };
        self.own_relay.as_ref().filter(|relay| link.via.is_none() && relay.serves_as(&link.node))
    }

    /// That relay, if the mesh would also carry the call. The open link shows that neither node is revoked, and its certificate
    /// gives the relay's region.
    fn own_relay_for(&self, path: &UpstreamPath, head: &CallHead) -> Option<&InProcessRelay> {
        let relay = self.own_relay_at(path)?;
        let connection = self.links.live(&path.node()?.node)?;
        head.residency.allows(&connection.peer().region).then_some(relay)
    }

    async fn forward(
        &self,
        link: &NodeLink,
        (mut head, body): (CallHead, Payload),
        mut state: Option<&mut CallState>,
    ) -> CallResult {
        let batch = match self.links.live(&link.node).filter(|_direct| link.via.is_none()) {
            Some(direct) => self.egress.enter_window(&direct, &mut head).await?,
            None => None,
        };
        let mut first = self.links.live(link.first_hop());
        if first.is_none() && link.via.is_none() {
            let address = link.address();
            let dialled =
                self.host.timeout(egress::link_timeout(&head), Box::pin(self.links.connect(&address))).await;
            first = dialled.ok().and_then(Result::ok);
        }
        let Some(first) = first else { return Err(unreachable(link, false)) };
        let with_room = self.host.timeout(egress::stream_timeout(&head), self.links.with_room(first)).await;
        let Ok(mut connection) = with_room else { return Err(unreachable(link, false)) };
        if link.via.is_some() {
            self.regions.metrics.record_move("detoured");
            connection = connection.toward(link.node.clone());
        }
        if let Some(state) = &mut state {
            state.on_connected(self.host.now());
        }
        self.egress
            .forward_in_window(&connection, head, body, state.and_then(CallState::progress_mut), batch)
            .await
    }
}

fn no_target() -> Rejection {
    Rejection::new(Code::NoTarget, "No server for this model is reachable. Retry shortly.")
}

fn deadline_exceeded() -> Rejection {
    Rejection::new(Code::DeadlineExceeded, "The request timed out before a model responded.")
}

fn unreachable(link: &NodeLink, reached: bool) -> Box<CallError> {
    let message = if link.role == Role::Central {
        "The central nodes that relay calls to the model's provider cannot be reached at the moment."
    } else {
        "The region that serves the model cannot be reached at the moment."
    };
    CallError::aborted(Code::MeshUnreachable, message, reached)
}

/// Adds the reason, such as data residency, that kept the call from targets that might have worked.
fn explain_unavailable(rejection: Rejection, steering_context: &SteeringContext) -> Rejection {
    let residency = &steering_context.residency;
    match (rejection.code(), steering_context.unavailable_reason) {
        (Code::NoTarget | Code::UpstreamUnreachable | Code::MeshUnreachable, why)
            if residency.regions().is_some() =>
        {
            let message = format!(
                "No server for this model is available within your data residency ({residency}), and the request was not sent elsewhere. {}",
                why.unwrap_or("Retry shortly.")
            );
            Rejection::new(Code::ResidencyUnavailable, message).retry_after(Duration::from_secs(1))
        }
        (Code::NoTarget, Some(why)) => {
            Rejection::new(Code::NoTarget, why).retry_after(Duration::from_secs(5))
        }
        (_, _) => rejection,
    }
}
