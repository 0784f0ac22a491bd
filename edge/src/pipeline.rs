//! The path of a call, top to bottom: every stage takes what the one before it gave, so that none can be left out.
//!
//! | Stage | Responsibility |
//! |---|---|
//! | [`arrival`] | Applies the node's own limits and parses the request headers. |
//! | [`crate::identity`] | Authenticates the API key, before the body is read. |
//! | [`upload`] | Reads the body within its size and time limits. |
//! | [`convert`] | Parses the body in the caller's dialect, and later writes it in the target's. |
//! | [`idempotency`] | Claims the `Idempotency-Key`, or replays the first response from [`cache`]. |
//! | [`routing`] | Resolves the model name to targets and bounds the cost of each. |
//! | [`admission`] | Checks rate and concurrency limits, then places a hold on the budgets. |
//! | [`dispatch`](mod@dispatch) | Tries the targets, with retries and hedging, until one responds. |
//! | [`fallback`] | Serves a cached response or the fallback model when every target has failed. |
//! | [`respond`] | Sends the response to the caller; [`realtime`] does so for a WebSocket session. |
//! | [`settle`] | Bills the call: writes its receipt and releases its hold. |
//! | [`observe`] | Emits the call's record, spans and metrics. |
//!
//! The functions below run the stages in this order. [`services`] holds the state that the stages share, and
//! [`errors`] turns their errors into messages for callers.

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
pub(crate) mod services;
pub(crate) mod settle;
pub(crate) mod upload;
pub(crate) mod websocket;

use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::{Pin, pin};
use std::sync::Arc;

use base::{Code, Mono};
use futures_util::TryFutureExt as _;
use http::Response;
use runtime::Late;
use wire::catalog::Operation;
use wire::idempotency::{Claim, Key};

use crate::identity;
use crate::ingress::{Answer, Upload, headers};
use crate::rejection::Rejection;
use admission::{Permit, shares};
use arrival::Arrival;
use cache::Replayed;
use convert::Call;
use dispatch::Begun;
use fallback::Slot;
use idempotency::Entry;
use observe::{Known, refusals};
use routing::{Route, RoutingContext};
use services::Edge;
use settle::{Account, Times};
use upload::body;

/// What a request came to.
pub(crate) type Handled = Result<Response<Answer>, Rejection>;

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
        Err(unknown) => {
            return Err(refusals::refused(edge, &arrival, None, &Known::default(), unknown.into()));
        }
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
            Err(refusals::refused(edge, &arrival, Some(&caller), &known, rejection))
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
struct Admitted {
    call: Call,
    route: Route,
    permit: Permit,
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
            let reading = pin!(body::read(edge, arrival, caller, body, known));
            shares::read_under_limits(edge, caller, arrival.asks.form.api, reading).await?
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
        let context = RoutingContext::new(edge, arrival.at);
        let mut route = routing::route(caller, &call, &arrival.behalf, context)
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
        Ok(Continue(Admitted { call, route, permit }))
    }
}

impl Drop for Entering<'_> {
    fn drop(&mut self) {
        if !self.decided {
            let gone = Code::CallerGone;
            refusals::ended(self.edge, self.arrival, Some(self.caller), &self.known, (gone, gone.status()));
        }
    }
}

/// Makes a call that was admitted. From here on it owes a receipt, whatever becomes of it.
fn make(
    edge: &Arc<Edge>,
    arrival: Arrival,
    caller: identity::Caller,
    identified: Option<Mono>,
    Admitted { call, route, permit }: Admitted,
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
        if !response.headers().contains_key(headers::BUDGET) {
            response.headers_mut().extend(notices.into_iter().map(|notice| (headers::BUDGET, notice)));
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

/// A call on its way to an answer, with its account.
pub(crate) type Dispatching = Pin<Box<dyn Future<Output = Dispatched> + Send>>;

/// What a call came to, and its account, still open.
pub(crate) type Dispatched = (Result<Begun, Rejection>, Account);

async fn dispatch(edge: Arc<Edge>, mut call: Call, mut route: Route, mut account: Account) -> Dispatched {
    let dispatched = match edge.dispatcher.dispatch(&call, &mut route, &mut account).await {
        Ok(begun) => Ok(begun),
        Err(rejection) => {
            Box::pin(fallback::descend(&edge, &mut call, &route, &mut account, rejection)).await
        }
    };
    (dispatched, account)
}
