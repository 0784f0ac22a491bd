//! The request pipeline. [`call`] runs the stages in order, and each stage needs the result of the one before, so none
//! can be skipped. A request that is rejected before dispatch is recorded but not billed. Every admitted call is settled
//! exactly once, even if its client disconnects.
//!
//! The stages are in `edge-route`, `edge-call` and `edge-stages`. They cannot see [`Edge`], and hold or take the services
//! that they use.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`explain`], [`mcp`] | Run stages for `portolan routes test`, without their effects, and for the MCP gateway. |
//! | [`passthrough`] | Runs the stages that need not read the body, for a passthrough route. |
//! | `lib` | This file. |
//! | [`fallback`], [`realtime`] | Serve a cached response or the fallback model after a failure; relay a realtime session. |
//! | [`cold_start`] | Lets a call wait for a replica of a placed model. |
//! | [`services`] | Builds the service of each stage, and authenticates callers. |
//! | [`respond`] | Sends the response to the client, and continues a stream that was cut. |
//! | [`mcp_servers`] | Keeps MCP servers' lists and sessions. |
//! | [`websocket`] | The WebSocket protocol. |

#![expect(missing_debug_implementations, reason = "types that hold prompts or secrets must not be printed")]

mod cold_start;
pub mod explain;
mod fallback;
pub mod mcp;
pub mod mcp_servers;
pub mod passthrough;
pub mod realtime;
pub mod respond;
pub mod services;
pub mod websocket;

use std::pin::Pin;
use std::sync::Arc;

use edge_call::dispatch;
use edge_stages::{cache, guardrails, idempotency, receive};

use edge_call::admission::AdmissionPermit;
use edge_call::dispatch::StartedResponse;
use edge_call::observe::PendingRequest;
use edge_call::settle::{CallHook, CallHooks, CallState};
use edge_front::ingress::RequestBody;
use edge_front::rejection::{HandlerResult, Rejection};
use edge_route::arrival::Arrival;
use edge_route::arrival::origin::CallOrigin;
use edge_route::convert::ParsedCall;
use edge_route::destination::Clearance;
use edge_route::request::CallRequest;
use edge_route::routing::CallRoute;
use edge_stages::background::BackgroundRun;
use edge_stages::cache::{CacheHit, CacheLookup, CacheSlot, CacheUse, CachedResponse};
use edge_stages::guardrails::response::ResponseGuard;
use edge_stages::guardrails::{CallPolicy, CallRunner};
use edge_stages::idempotency::{ClaimGuard, ClaimOutcome};
use edge_stages::references::ResponseRecorder;
use futures_util::{FutureExt as _, TryFutureExt as _};
use runtime::BoxFuture;
use wire::catalog::Operation;

use respond::continuer::StreamContinuer;
use respond::{DispatchFailure, Dispatched, StreamStages};
use services::Edge;

/// Runs the stages of a call, in order.
///
/// Every request allocates and copies this future. Large values therefore pass between the stages in boxes, and a stage
/// boxes the future of any work that most requests do not need.
pub async fn call(edge: &Arc<Edge>, arrival: Box<Arrival>, body: RequestBody) -> HandlerResult {
    // Authentication comes before the body is read, so that an unauthenticated client cannot upload much.
    let mut request = edge.authenticate_call(arrival)?;
    let mut optional = OptionalStages::default();
    edge.pacer.wait(&request).await?;
    request.attribute_to_token_user();
    edge.reporter.sample(&mut request);

    // Until admission, a rejection or a disconnect is reported but not billed.
    let pending = PendingRequest::new(&edge.reporter, &mut request);
    let accepted = accept(edge, &mut *pending.request, body, &mut optional).await;
    let result = match pending.decide(accepted) {
        Ok(Accepted::Upstream(call, route, permit)) => {
            if let CallOrigin::DryRun(dry_run) = &request.arrival.origin {
                return edge.dispatcher.preview(dry_run, &request, &call, *route, &permit);
            }
            let stored = optional.body.take().map(|body| *body).zip(optional.recorder.clone());
            optional.background = edge.background.prepare(&request, &call, &route, stored);
            let guard = ResponseGuard::of(optional.policy.as_ref(), &request.arrival);
            // From here on `state` settles and reports the call exactly once, at the latest when it is dropped.
            let (state, headers) = edge.settlement.open(request, &call, *permit, optional.hooks());
            let admitted = AdmittedCall { call, route, state, guard, slot: optional.cache.slot.clone() };
            let result = if admitted.outlives_headers() || optional.background.is_some() {
                admitted.respond_early(edge, optional.background.as_deref()).await
            } else {
                respond::start_response(&edge.node, admitted.dispatch(edge).await)
            };
            result.map(|response| headers.add_to(response))
        }
        Ok(Accepted::CacheHit(call, hit)) => {
            Ok(hit.respond(&edge.settlement, request, *call, optional.hooks()))
        }
        Ok(Accepted::Repeat(first)) => return Ok(idempotency::replay(&edge.reporter, &request, *first)),
        Err(rejection) => Err(rejection),
    };
    if optional.claim.is_some()
        && result.as_ref().is_ok_and(|response| response.body().as_buffered().is_some())
    {
        // The call is paid, so its response is stored for a retry even if the client leaves now.
        return edge.host.spawn("finish-call", boxed(move || optional.finish(result))).await?;
    }
    optional.finish(result).await
}

/// Runs the stages from the reading of the body to admission.
async fn accept(
    edge: &Arc<Edge>,
    request: &mut CallRequest,
    body: RequestBody,
    optional: &mut OptionalStages,
) -> Result<Accepted, Rejection> {
    request.arrival.share =
        edge_call::admission::shares::count_call(&request.arrival.connection, &request.caller)?;
    request.read_overrides()?;
    let mut received = receive::read(&edge.uploads, &edge.responses, &edge.admission, request, body).await?;
    guardrails::tags::mask(request, Some(&received.call));
    // Idempotency comes before token limits and budgets, which the first call may have used up.
    match edge.idempotency.claim(request, &received.content).await? {
        ClaimOutcome::NoKey => {}
        ClaimOutcome::First(claim) => optional.claim = Some(claim),
        ClaimOutcome::Repeat(first) => {
            return edge.admission.admit_replay(request).await.map(|()| Accepted::Repeat(Box::new(first)));
        }
    }
    if received.references.is_stored_background() {
        optional.body = Some(Box::new(received.content.clone()));
    }
    // A guard's time is not part of the upload, and a replay does not pay for a guard again.
    optional.policy =
        edge.guardrails.check(&edge.router, request, &mut received, || call_runner(edge)).await?;
    let mut call = edge.router.apply_rules(request, received.call).await?;
    received.references.confine(&edge.router, request, &call);
    call = receive::remove_tags(&edge.node, request, call).await?;
    optional.clearance = Clearance::if_repeatable(request, call.model());
    let digest = cache::stale_digest(&edge.node, request, &call, received.content).await;
    let recorder = received.references.authorize(&edge.responses, request, &call).await?;
    // The cache's key covers the request as guardrails and rules have left it.
    match edge.cache.look_up(request, &call, optional.policy.as_ref(), digest).await? {
        CacheLookup::Hit(hit) => return Ok(Accepted::CacheHit(call, hit)),
        CacheLookup::Forward(cache) => (optional.cache, optional.recorder) = (cache, recorder),
    }
    edge.pacer.repeat_refusal(request, call.model())?;
    if let Some(line) = request.arrival.origin.batch() {
        call.prefer_flex(line, request.caller.snapshot().catalog());
    }
    let mut route = edge.router.route(request, &mut call).await?;
    let permit = edge.admission.admit(request, &mut call, &mut route).await?;
    optional.cache.slot.iter().for_each(|slot| slot.check_route(&route));
    Ok(Accepted::Upstream(call, route, Box::new(permit)))
}

/// The inputs of dispatch. It owns them, because it goes on in the response's body once a stream needs keep-alives.
struct AdmittedCall {
    call: Box<ParsedCall>,
    route: Box<CallRoute>,
    state: CallState,
    guard: Option<ResponseGuard>,
    slot: Option<Arc<CacheSlot>>,
}

impl AdmittedCall {
    /// Whether the call is a stream or a session.
    fn outlives_headers(&self) -> bool {
        self.call.stream() || self.call.operation() == Operation::Realtime
    }

    /// Tries the call's targets, then its fallbacks, and checks the start of the response.
    async fn dispatch(self, edge: &Arc<Edge>) -> Dispatched {
        let Self { mut call, mut route, mut state, guard, slot } = self;
        if route.skips_hung
            && let Some(result) =
                boxed(|| fallback::avoid_hang(edge, slot.clone(), &mut call, &mut route, &mut state)).await
        {
            let stages = StreamStages { guard, continuer: None };
            return boxed(|| check_start(Dispatched { result, state, stages })).await;
        }
        let (result, continuer) = match edge.dispatcher.dispatch(&call, &mut route, &mut state).await {
            Ok(mut started) => {
                // The continuation of a stream has no last resort.
                route.skips_hung = false;
                if route.is_last_resort() {
                    fallback::mark_last_resort(edge, &mut started);
                }
                if let Some((slot, open)) = slot.as_ref().zip(state.view()) {
                    slot.check_model(&route, open);
                }
                edge.shadows.sample(&call, &mut state);
                (Ok(started), StreamContinuer::of(&edge.dispatcher, call, route, &mut state))
            }
            Err(error) => boxed(|| recover(edge, slot, call, route, &mut state, error)).await,
        };
        let dispatched = Dispatched { result, state, stages: StreamStages { guard, continuer } };
        if dispatched.stages.guard.is_some() { boxed(|| check_start(dispatched)).await } else { dispatched }
    }

    /// Serves a stream, a session or a `background` response, which go on after the response's headers.
    #[inline(never)]
    fn respond_early<'a>(
        self,
        edge: &'a Arc<Edge>,
        background: Option<&'a BackgroundRun>,
    ) -> BoxFuture<'a, HandlerResult> {
        if self.call.operation() == Operation::Realtime {
            let Self { call, route, state, .. } = self;
            return realtime::open(edge, *call, *route, state).boxed();
        }
        let events = (self.call.stream() && self.call.operation().uses_sse()).then(|| self.call.form());
        let node = Arc::clone(&edge.node);
        let edge = Arc::clone(edge);
        let dispatching = async move { self.dispatch(&edge).await }.boxed();
        let responding = async move { respond::respond(&node, dispatching, events).await }.boxed();
        match background {
            Some(run) => run.supervise(responding).boxed(),
            None => responding,
        }
    }
}

/// Serves a call whose targets failed with `error`: from its fallbacks, or else once a replica has started.
async fn recover(
    edge: &Arc<Edge>,
    slot: Option<Arc<CacheSlot>>,
    mut call: Box<ParsedCall>,
    mut route: Box<CallRoute>,
    state: &mut CallState,
    error: Rejection,
) -> (Result<StartedResponse, DispatchFailure>, Option<Box<StreamContinuer>>) {
    if dispatch::is_deferred(state, error.code()) {
        return (Err(error.into()), None);
    }
    if let (None, None, Some(open)) = (&slot, route.fallback_model(), state.view()) {
        let tenant = &open.caller.principal().tenant;
        edge.pacer.record_failure(tenant, &open.arrival, call.model(), &error);
    }
    let error = match fallback::fall_back(edge, slot, &mut call, &route, state, error).await {
        Err(DispatchFailure { rejection, stale: None }) if route.awaited_model().is_some() => rejection,
        result => return (result, None),
    };
    route.skips_hung = false;
    match cold_start::serve(edge, &mut call, &mut route, state, error).boxed().await {
        Ok(mut started) => {
            if route.is_last_resort() {
                fallback::mark_last_resort(edge, &mut started);
            }
            (Ok(started), StreamContinuer::of(&edge.dispatcher, call, route, state))
        }
        Err(rejection) => (Err(rejection.into()), None),
    }
}

/// Applies the call's response guardrails to the start of its response.
async fn check_start(Dispatched { result, mut state, stages }: Dispatched) -> Dispatched {
    let result = match (result, &stages.guard) {
        (Ok(started), Some(guard)) => guard.check(started, &mut state).err_into().await,
        (unchecked, _) => unchecked,
    };
    Dispatched { result, state, stages }
}

/// Builds a large future outside its caller, whose every poll would otherwise reserve and touch stack for it.
#[inline(never)]
fn boxed<F: Future>(build: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::pin(build())
}

/// [`call`] for every caller but the HTTP router. The compiler would check the whole future again for each.
pub fn call_boxed(
    edge: &Arc<Edge>,
    arrival: Box<Arrival>,
    body: RequestBody,
) -> BoxFuture<'_, HandlerResult> {
    Box::pin(call(edge, arrival, body))
}

/// Lets a stage make a call of its own.
pub fn call_runner(edge: &Arc<Edge>) -> CallRunner {
    let edge = Arc::clone(edge);
    Box::new(move |arrival, body| {
        let edge = Arc::clone(&edge);
        Box::pin(async move { call_boxed(&edge, arrival, body).await })
    })
}

/// The source of an accepted request's response.
enum Accepted {
    Upstream(Box<ParsedCall>, Box<CallRoute>, Box<AdmissionPermit>),
    CacheHit(Box<ParsedCall>, Box<CacheHit>),
    /// The first response to its idempotency key.
    Repeat(Box<CachedResponse>),
}

/// What the optional stages keep of a request until they see its response.
#[derive(Default)]
struct OptionalStages {
    claim: Option<Arc<ClaimGuard>>,
    clearance: Option<Clearance>,
    cache: CacheUse,
    recorder: Option<Arc<ResponseRecorder>>,
    policy: Option<Arc<CallPolicy>>,
    background: Option<Box<BackgroundRun>>,
    /// The body of a background response's request, which another process may have to repeat.
    body: Option<Box<bytes::Bytes>>,
}

impl OptionalStages {
    /// The stages that follow the call to its settlement.
    fn hooks(&self) -> CallHooks {
        let mut hooks = CallHooks::new();
        match &self.claim {
            // The claim of a background response ends with its request, not with its call.
            Some(claim) if self.background.is_some() => claim.on_admitted(),
            claim => hooks.extend(claim.clone().map(|claim| claim as Arc<dyn CallHook>)),
        }
        hooks.extend(self.cache.slot.clone().map(|slot| slot as Arc<dyn CallHook>));
        hooks.extend(self.recorder.clone().map(|recorder| recorder as Arc<dyn CallHook>));
        hooks.extend(self.background.as_ref().and_then(|run| run.hook()));
        hooks
    }

    /// Shows the response to each stage. The recorder is first, because it edits the body and stores an id before any client
    /// receives it. The cache then shares the body with identical requests, which have their own log entries and claims.
    async fn finish(self, mut result: HandlerResult) -> HandlerResult {
        if let Some(recorder) = self.recorder {
            result = recorder.tee(result).boxed().await;
        }
        if self.cache.applies() {
            result = self.cache.finish(result).boxed().await;
        }
        if let Some(policy) = self.policy {
            Arc::clone(&policy).log_response(&mut result).boxed().await;
            // The cache and the log keep placeholders. A replay passes no guardrail, so its claim keeps the values.
            result = policy.restore_response(result).boxed().await;
        }
        if let Some(run) = self.background {
            result = run.detach(result).boxed().await;
            self.claim.iter().for_each(|claim| claim.conclude_by_start(result.is_ok()));
        }
        if let Some((response, clearance)) = result.as_mut().ok().zip(self.clearance) {
            response.extensions_mut().insert(clearance);
        }
        match self.claim {
            Some(claim) => claim.finish(result).boxed().await,
            None => result,
        }
    }
}
