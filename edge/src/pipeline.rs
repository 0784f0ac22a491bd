//! The path of a call, top to bottom: every stage takes what the one before it gave, so that none can be left out.

pub(crate) mod admission;
pub(crate) mod arrival;
pub(crate) mod cache;
pub(crate) mod convert;
pub(crate) mod dispatch;
pub(crate) mod errors;
mod fallback;
pub(crate) mod idempotency;
pub(crate) mod observe;
pub(crate) mod realtime;
pub(crate) mod respond;
pub(crate) mod routing;
pub(crate) mod settle;
pub(crate) mod upload;
pub(crate) mod websocket;

use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use base::{Code, KeyHash, Mono, Name, RegionName, RequestId};
use bytes::Bytes;
use dialect::Api;
use edge_core::limits::Ask;
use egress::Room;
use futures_util::TryFutureExt as _;
use http::header::{ALT_SVC, CONNECTION, CONTENT_LENGTH, HeaderValue};
use http::{HeaderMap, HeaderName, Request, Response};
use runtime::{Host, Late, Stop};
use telemetry::record::{Recorder, Sampling};
use telemetry::trace::{Context, Tracer};
use wire::catalog::Operation;
use wire::idempotency::{Claim, Key};

use crate::api::stored::{self, Kept};
use crate::api::{Door, count_tokens, info};
use crate::budget::Purse;
use crate::config::Guard;
use crate::identity;
use crate::ingress::{self, Allowed, Answer, Arrival, Asks, Flows, Upload, Verb, Via, Wanted};
use crate::limits::queue::Hall;
use crate::limits::{Passes, Wish};
use crate::node::peers::Calls;
use crate::rejection::Rejection;
use crate::rng::Dice;
use crate::snapshot::{SharedGate, Snapshots};
use crate::tokenize::Counting;
use admission::{Denied, Level, Permit, thresholds};
use cache::{Answers, Replayed};
use convert::Call;
use dispatch::{Begun, Dispatcher};
use fallback::Slot;
use idempotency::{Entry, Idempotency};
use observe::metrics::Counters;
use observe::refusals::Refusals;
use observe::{Known, debug, spans};
use routing::Route;
use settle::scenarios::Scenarios;
use settle::{Account, Times};
use upload::Multipart;

const X_REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// As clients of Anthropic's API know it.
const REQUEST_ID: HeaderName = HeaderName::from_static("request-id");

/// Everything the stages share: no call's, each part made for many threads.
#[derive(Debug)]
pub(crate) struct Edge {
    pub(crate) host: Host,
    pub(crate) node: Name,
    pub(crate) region: RegionName,
    pub(crate) guard: Guard,
    pub(crate) debug: bool,
    pub(crate) snapshots: Snapshots,
    pub(crate) gate: SharedGate,
    /// Streams that wait under limits.
    pub(crate) hall: Hall,
    /// Room for the bodies of calls.
    pub(crate) bodies: Room,
    /// How many tokens calls have.
    pub(crate) counting: Counting,
    pub(crate) purse: Purse,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) metrics: Counters,
    pub(crate) recorder: Recorder,
    pub(crate) refusals: Refusals,
    pub(crate) idempotency: Arc<Idempotency>,
    /// Answers that are kept against an outage, by their call.
    pub(crate) stale: Answers<fallback::Asked>,
    pub(crate) kept: Kept,
    /// The scenarios that receipts tell.
    pub(crate) scenarios: Scenarios,
    pub(crate) sampling: Sampling,
    pub(crate) tracer: Tracer,
    pub(crate) traced_per_mille: u16,
    pub(crate) dice: Dice,
    pub(crate) flows: Flows,
    /// Calls that were left by their callers and of which another node says in a moment how far they came.
    pub(crate) left: Calls,
    /// Set once links and pools had their chance to stand.
    pub(crate) warm: AtomicBool,
    /// Set when the node will leave in a moment; it still serves.
    pub(crate) leaving: AtomicBool,
    /// Asked for when the node leaves.
    pub(crate) draining: Stop,
}

impl Edge {
    /// Who calls with `key` over a connection.
    pub(crate) fn caller(
        &self,
        key: Result<KeyHash, identity::Unknown>,
        via: &Via,
    ) -> Result<identity::Caller, identity::Unknown> {
        identity::identify(key, &self.snapshots, self.host.now())?.calling_from(via.whence, &self.region)
    }
}

/// Handles one request, a call or a page. Whatever becomes of it, the answer names the request.
pub(crate) async fn handle(edge: Arc<Edge>, request: Request<Upload>, via: Arc<Via>) -> Response<Answer> {
    let id = RequestId::new(edge.host.wall(), edge.dice.draw_wide());
    let (head, body) = request.into_parts();
    let form = ingress::form(&head.uri, &head.headers);
    let wanted =
        ingress::bounded(&head, edge.guard.header_bytes).and_then(|()| match ingress::entrance(&head) {
            Some(entrance) => Ok(Wanted::Door(entrance)),
            None => ingress::wanted(&head.method, &head.uri, form, &via),
        });
    // Only Gemini's API has keys in its URLs.
    let query = ingress::query(&head.uri).filter(|_pair| form.api == Api::Gemini);
    let key = identity::sent(&head.headers, query);
    let handled =
        match wanted {
            Ok(Wanted::Call(asks)) => {
                let (debug, verb) = (ingress::asks_debug(&head.headers, &head.uri), asks.verb);
                let resumable = key.ok().filter(|_key| stored::is_resumable(&head.headers));
                match arrive(&edge, (id, key), asks, &via, head.headers) {
                    Ok(arrival) if verb == Verb::Count => count_tokens::answer(&edge, arrival, body).await,
                    Ok(arrival) => call(&edge, Arrival { debug, sees_head: true, ..arrival }, body)
                        .await
                        .map(|response| match resumable {
                            Some(key) => stored::resumable(&edge, id, key, response),
                            None => response,
                        }),
                    Err(rejection) => Err(rejection),
                }
            }
            Ok(Wanted::Door(entrance)) => {
                let door = Door { edge: Arc::clone(&edge), request: id, key, via: Arc::clone(&via), head };
                Box::pin(door.enter(entrance, body)).await
            }
            Ok(Wanted::Models) => info::models(&edge, key, form.api),
            Ok(Wanted::Model(name)) => info::model(&edge, key, form.api, &name),
            Ok(Wanted::Health) => Ok(info::health()),
            Ok(Wanted::Ready) => Ok(info::ready(&edge)),
            Ok(Wanted::Metrics) => info::metrics(&edge, &head.headers),
            Err(no_call) => Err(no_call.into()),
        };
    let mut response = handled.unwrap_or_else(|rejection| {
        edge.metrics.rejected(rejection.code());
        rejection.response(form.api)
    });
    let headers = response.headers_mut();
    if let Ok(id) = HeaderValue::try_from(id.to_string()) {
        if form.api == Api::Anthropic {
            headers.insert(REQUEST_ID, id.clone());
        }
        headers.insert(X_REQUEST_ID, id);
    }
    if via.must_close() {
        headers.insert(CONNECTION, HeaderValue::from_static("close"));
    }
    if let Some(alt_svc) = &via.alt_svc {
        headers.insert(ALT_SVC, alt_svc.clone());
    }
    response
}

/// The request is a call: it takes one of the node's places before a byte of its body is read.
pub(crate) fn arrive(
    edge: &Edge,
    (request, key): (RequestId, Result<KeyHash, identity::Unknown>),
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
    let behalf = ingress::behalf(&headers)?;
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

/// The stages of a call, in order.
pub(crate) async fn call(
    edge: &Arc<Edge>,
    mut arrival: Arrival,
    body: Upload,
) -> Result<Response<Answer>, Rejection> {
    let host = &edge.host;
    // Who calls: before anything of the body is read, so that nobody unknown sends much.
    let caller = match edge.caller(arrival.key, &arrival.via) {
        Ok(caller) => caller,
        Err(unknown) => return Err(refused(edge, &arrival, None, &Known::default(), unknown.into())),
    };
    let identified = Some(host.now());
    let known = Known { identified, ..Known::default() };
    let mut entering = Entering { edge, arrival: &mut arrival, caller: &caller, known, decided: false };
    let admitted = entering.admitted(body).await;
    entering.decided = true;
    let known = std::mem::take(&mut entering.known);
    drop(entering);
    let (claim, slot) = (arrival.claim.clone(), arrival.slot.clone());
    let mut result = match admitted {
        Ok(Continue(admitted)) => make(edge, arrival, caller, identified, admitted).await,
        Ok(Break(replayed)) => {
            observe::replayed(edge, &arrival, &caller, &known, &replayed);
            edge.metrics.edge().idempotency("replayed");
            Ok(replayed.response([idempotency::REPLAYED]))
        }
        Err(rejection) => {
            arrival.claim = None;
            Err(refused(edge, &arrival, Some(&caller), &known, rejection))
        }
    };
    if let Some(slot) = slot {
        result = result.map(|response| slot.copied(response));
    }
    match claim {
        Some(claim) => Box::pin(claim.finish(result)).await,
        None => result,
    }
}

/// A call that may be made, where it may go, and what was taken for it.
type Admitted = (Call, Route, Permit);

/// Makes a call that was admitted. From here on it owes a receipt, whatever becomes of it.
fn make(
    edge: &Arc<Edge>,
    arrival: Arrival,
    caller: identity::Caller,
    identified: Option<Mono>,
    (call, route, permit): Admitted,
) -> impl Future<Output = Result<Response<Answer>, Rejection>> {
    let host = &edge.host;
    if let Some(claim) = &arrival.claim {
        claim.admitted();
    }
    let waited_for_credit = permit.waited();
    let times = Times { identified, admitted: Some(host.now()), waited_for_credit, ..Times::default() };
    let (notices, rates) =
        (permit.notices.clone(), permit.allowance.headers(arrival.asks.form.api, host.wall()));
    let account = Account::open(edge, arrival, caller, &call, permit, times);
    answered(edge, call, route, account).map_ok(move |mut response| {
        response.headers_mut().extend(rates);
        // A last resort has told of its own budgets.
        if !response.headers().contains_key(thresholds::HEADER) {
            response.headers_mut().extend(notices.into_iter().map(|notice| (thresholds::HEADER, notice)));
        }
        response
    })
}

/// The answer of a call that was admitted.
async fn answered(
    edge: &Arc<Edge>,
    call: Call,
    route: Route,
    account: Account,
) -> Result<Response<Answer>, Rejection> {
    if call.operation() == Operation::Realtime {
        return Box::pin(realtime::open(edge, call, route, account)).await;
    }
    let (host, stream, form) = (&edge.host, call.stream() && call.operation().has_events(), call.form());
    let mut dispatching: Dispatching = Box::pin(dispatch(Arc::clone(edge), call, route, account));
    if !stream {
        let (dispatched, account) = dispatching.await;
        return respond::respond(edge, dispatched, account);
    }
    // A stream's head waits for its first event, but not so long that something on the way gives up.
    match host.timeout(edge.guard.keep_alive, &mut dispatching).await {
        Ok((dispatched, account)) => respond::respond(edge, dispatched, account),
        Err(Late) => Ok(respond::respond_ahead(edge, dispatching, form)),
    }
}

/// A known caller's call until it is admitted or refused. Dropped before that, its caller is gone: it is recorded too.
struct Entering<'a> {
    edge: &'a Arc<Edge>,
    arrival: &'a mut Arrival,
    caller: &'a identity::Caller,
    known: Known,
    decided: bool,
}

impl Entering<'_> {
    async fn admitted(&mut self, body: Upload) -> Result<ControlFlow<Replayed, Admitted>, Rejection> {
        let Self { edge, arrival, caller, known, .. } = self;
        let host = &edge.host;
        arrival.share = arrival.via.count_call(caller)?;
        let mut call = {
            let reading = pin!(read(edge, (arrival, caller), body, known));
            ingress::read_under_limits(edge, (caller, arrival.asks.form.api), reading).await?
        };
        // Whether it was made before: ahead of limits and budgets, which the first call may have used up.
        if let Some((hash, fingerprint)) = arrival.idempotency_key.zip(known.fingerprint) {
            let principal = caller.principal();
            let key = Key { hash, tenant: principal.tenant.clone() };
            let claim = Claim { key, fingerprint, request: arrival.request };
            let fallback = principal.idempotency_fallback;
            match Box::pin(idempotency::enter(edge, claim, arrival.key?, fallback)).await? {
                Entry::First(claim) => arrival.claim = Some(claim),
                Entry::Repeat(replayed) => return Ok(Break(replayed)),
            }
        }
        // How much it says: counted where a model's tokenizer is known, estimated elsewhere.
        if let Some(offer) = caller.snapshot().offer(call.model()).cloned() {
            call.count(&edge.counting, host, &offer).await;
            arrival.slot =
                known.fingerprint.and_then(|fingerprint| Slot::of(edge, arrival, fingerprint, &offer));
        }
        // Where it may go, and what it can cost there at most.
        let chance = (arrival.at, edge.dice.draw());
        let mut route =
            routing::route(caller, &call, &arrival.behalf, (&edge.region, edge.dispatcher.scores()), chance)
                .inspect_err(|no_route| known.budget = no_route.budget().cloned())?;
        // Whether it may be made now: limits, then budgets.
        let admitted = admission::admit(edge, arrival, caller, &mut call, &mut route).await;
        edge.metrics.admitted(&admitted);
        let permit = admitted.map_err(|denied| {
            (known.budget, known.limit) = (denied.budget(), denied.limit());
            known.stood = edge.purse.stands(route.payers(), &route.asks());
            denied.told(host.now(), host.wall(), arrival.asks.form.api)
        })?;
        if let Some(slot) = arrival.slot.as_ref().filter(|_| route.is_economized()) {
            slot.degraded();
        }
        Ok(Continue((call, route, permit)))
    }
}

/// What is asked: the body, whole and within bounds.
pub(crate) async fn read(
    edge: &Edge,
    (arrival, caller): (&Arrival, &identity::Caller),
    body: Upload,
    known: &mut Known,
) -> Result<Call, Rejection> {
    let (asks, headers) = (&arrival.asks, &arrival.headers);
    let (mut call, said) = if convert::is_multipart(arrival.operation, headers) {
        let form = Box::pin(Multipart::read(edge, caller, headers, body)).await?;
        known.bytes_in = form.size();
        let said = Bytes::copy_from_slice(form.digest());
        (Box::pin(convert::read_multipart(asks, form)).await?, said)
    } else {
        convert::readable(headers)?;
        let body = whole(edge, caller, headers, body).await?;
        known.bytes_in = body.len() as u64;
        (convert::read_whole(asks, headers, body.clone())?, body)
    };
    call.resolve(caller.snapshot().offers())?;
    let is_kept = caller.snapshot().offer(call.model()).is_some_and(|offer| offer.stale_if_error().is_some());
    known.fingerprint =
        (is_kept || arrival.idempotency_key.is_some()).then(|| idempotency::fingerprint(asks, &said));
    (known.asked, known.stream) = (call.model().parse().ok(), call.stream());
    Ok(call)
}

/// A body that is held in memory, within the share of the caller's tenant.
pub(crate) async fn whole(
    edge: &Edge,
    caller: &identity::Caller,
    headers: &HeaderMap,
    body: Upload,
) -> Result<Bytes, Rejection> {
    let announced = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let room = &edge.bodies.share(&caller.principal().tenant);
    let allowed = Allowed { limit: edge.guard.body_bytes, within: edge.guard.body_time, room };
    Ok(body.read(&edge.host, announced, allowed).await?)
}

impl Drop for Entering<'_> {
    fn drop(&mut self) {
        if !self.decided {
            let gone = Code::CallerGone;
            ended(self.edge, self.arrival, Some(self.caller), &self.known, (gone, gone.status()));
        }
    }
}

/// A call on its way to an answer, with its account.
pub(crate) type Dispatching = Pin<Box<dyn Future<Output = Dispatched> + Send>>;

/// What a call came to, and its account, still open.
pub(crate) type Dispatched = (Result<Begun, Rejection>, Account);

async fn dispatch(edge: Arc<Edge>, mut call: Call, mut route: Route, mut account: Account) -> Dispatched {
    let dispatched = match edge.dispatcher.dispatch(&call, &mut route, &mut account).await {
        Ok(begun) => Ok(begun),
        Err(rejection) => {
            Box::pin(fallback::descend(&edge, (&mut call, &route), &mut account, rejection)).await
        }
    };
    (dispatched, account)
}

/// A call that was not admitted is recorded, counted and traced, and told of when it may be.
pub(crate) fn refused(
    edge: &Edge,
    arrival: &Arrival,
    caller: Option<&identity::Caller>,
    known: &Known,
    rejection: Rejection,
) -> Rejection {
    ended(edge, arrival, caller, known, (rejection.code(), rejection.status()));
    if let Some(caller) = caller {
        edge.refusals.keep((arrival, caller), known, &rejection, edge.purse.is_attached());
    }
    let times = Times { identified: known.identified, ..Times::default() };
    let told = caller.and_then(|caller| debug::refused(edge, arrival, caller, &times));
    rejection.debugged(told)
}

/// What operators see of a call that was not admitted.
fn ended(edge: &Edge, arrival: &Arrival, caller: Option<&identity::Caller>, known: &Known, end: (Code, u16)) {
    observe::refused(edge, arrival, caller, known, end);
    spans::refused(edge, arrival, known, end);
    edge.metrics.refused(arrival.operation, caller, known, observe::outcome(end.0));
}
