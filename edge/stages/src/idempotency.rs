//! `Idempotency-Key`: one call and one charge per key, whichever edges its retries reach (IETF
//! draft-ietf-httpapi-idempotency-key-header).
//!
//! Before admission, this stage claims the key, which central commits. A retry gets the first response, or an error
//! that explains why it cannot. Calls without the header skip the stage.

mod guard;
mod keys;
mod outbox;
mod rejections;
mod remote;
mod responses;
mod slots;

use std::sync::Arc;
use std::time::Duration;

use base::{KeyHash, RequestId};
use bytes::Bytes;
use edge_call::observe::CallReporter;
use edge_front::identity;
use edge_front::ingress::{ResponseBody, idempotency_key};
use edge_front::rejection::Rejection;
use edge_route::context::NodeContext;
use edge_route::request::CallRequest;
use egress::{MemoryBudget, MemoryFullError};
use http::{HeaderName, HeaderValue, Response};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use runtime::{Lock, StopToken};
use wire::exchange;
use wire::idempotency::{
    ArchivedClaim, ClaimHolder, ClaimResponse, IdempotencyFallback, IdempotencyKey, KeyClaim, ReplayRequest,
    ReplayedResponse, ShortDigest,
};
use wire::ledger::Outcome;

use crate::cache::CachedResponse;
pub use guard::ClaimGuard;
use keys::RecentKeys;
pub use remote::IdempotencyClient;
use responses::ResponseCache;

/// Marks a replay, as in Stripe's API.
const REPLAYED: (HeaderName, HeaderValue) =
    (HeaderName::from_static("idempotent-replayed"), HeaderValue::from_static("true"));

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// An edge's idempotency keys and cached responses.
#[derive(Debug)]
pub struct IdempotencyStore {
    node: Arc<NodeContext>,
    remote: IdempotencyClient,
    keys: Lock<RecentKeys>,
    responses: ResponseCache,
    /// Holds the responses of other edges while they are replayed.
    replay_memory: MemoryBudget,
}

/// The result of claiming an idempotency key.
#[derive(Debug)]
pub enum ClaimOutcome {
    /// The request has no idempotency key.
    NoKey,
    /// The call is the first, and owns the key.
    First(Arc<ClaimGuard>),
    /// The call is a retry, and the first response is available.
    Repeat(CachedResponse),
}

/// The reason why a call with a key is neither executed nor replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IdempotencyError {
    /// The first request has not finished.
    #[error("{0} is in progress")]
    InProgress(RequestId),
    /// The first request had another path or body.
    #[error("{0} had a different path or body")]
    Mismatch(RequestId),
    /// The first request has finished, and its response is unavailable.
    #[error("{0} used the key")]
    Used(RequestId, Outcome),
    #[error("an earlier request used the key")]
    Archived(ArchivedClaim),
    #[error("there are too many keys")]
    Full,
    #[error("central is unavailable")]
    Unavailable,
    #[error("there is no memory for the response")]
    NoMemory(#[from] MemoryFullError),
}

/// Answers a repeated request with the first response.
pub fn replay(
    reporter: &CallReporter,
    request: &CallRequest,
    first: CachedResponse,
) -> Response<ResponseBody> {
    reporter.report_replay(request, first.request, &first.stored);
    first.into_response([REPLAYED])
}

/// Claims a call's key, or finds the response to replay. Cancel safe: an abandoned claim is released.
///
/// # Errors
/// [`IdempotencyError`]; the call must not be dispatched.
async fn claim_key(
    store: &Arc<IdempotencyStore>,
    claim: KeyClaim,
    api_key: KeyHash,
    fallback: IdempotencyFallback,
) -> Result<ClaimOutcome, IdempotencyError> {
    let known = store.keys.lock().holder(&claim.key, store.node.host.now());
    if let Some(first) = known {
        return repeat(store, &claim, api_key, first).await;
    }
    let mut guard = ClaimGuard::new(store, claim.clone(), api_key);
    let verdict = {
        // Too many claims do not mean that central is unavailable, so they never trigger the local fallback.
        let _slot =
            store.remote.acquire_slot(&claim.key.tenant).await.ok_or(IdempotencyError::Unavailable)?;
        guard.claim_at_central().await
    };
    let is_local = match (verdict, fallback) {
        (Some(ClaimResponse::Granted), _) => false,
        (None, IdempotencyFallback::Local) => true,
        (Some(ClaimResponse::Taken(first)), _) => {
            drop(guard);
            return repeat(store, &claim, api_key, first).await;
        }
        (Some(ClaimResponse::Archived(first)), _) => return Err(IdempotencyError::Archived(first)),
        (Some(ClaimResponse::Full), _) => return Err(IdempotencyError::Full),
        (Some(ClaimResponse::Concluded), _) | (None, IdempotencyFallback::Refuse) => {
            return Err(IdempotencyError::Unavailable);
        }
    };
    // Another call may have taken the key here meanwhile, without central.
    let taken = store.keys.lock().claim(&claim, &store.node.name, store.node.host.now());
    if let Err(first) = taken {
        return repeat(store, &claim, api_key, first).await;
    }
    store.node.metrics.idempotency(if is_local { "local" } else { "claimed" });
    guard.is_local = is_local;
    Ok(ClaimOutcome::First(Arc::new(guard)))
}

async fn repeat(
    store: &IdempotencyStore,
    claim: &KeyClaim,
    api_key: KeyHash,
    first: ClaimHolder,
) -> Result<ClaimOutcome, IdempotencyError> {
    if first.fingerprint != claim.fingerprint {
        return Err(IdempotencyError::Mismatch(first.request));
    }
    let replay = ReplayRequest { request: first.request, api_key };
    let stored_response = match first.outcome {
        // A client has its response before central learns that the call has finished.
        None | Some(Outcome::Complete) if first.edge == store.node.name => store.stored(replay),
        None | Some(Outcome::Complete) => {
            let memory = store.replay_memory.for_tenant(&claim.key.tenant);
            store.remote.fetch(&first.edge, replay, &memory).await.transpose()?
        }
        Some(_without_whole_answer) => None,
    };
    match (stored_response, first.outcome) {
        (Some(stored_response), _) => {
            Ok(ClaimOutcome::Repeat(CachedResponse { request: first.request, stored: stored_response }))
        }
        (None, None) => Err(IdempotencyError::InProgress(first.request)),
        (None, Some(outcome)) => Err(IdempotencyError::Used(first.request, outcome)),
    }
}

impl IdempotencyStore {
    /// Starts empty. Until `stop`, reports conclusions to central and evicts expired keys and responses.
    pub fn start(
        node: &Arc<NodeContext>,
        remote: IdempotencyClient,
        replay_memory: MemoryBudget,
        stop: StopToken,
    ) -> Arc<Self> {
        let (keys, responses) = Default::default();
        let started = Arc::new(Self { node: Arc::clone(node), remote, keys, responses, replay_memory });
        let store = Arc::clone(&started);
        drop(node.host.spawn("idempotency", async move {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = store.remote.report() => {}
                () = store.sweep() => {}
            }
        }));
        started
    }

    /// Claims the request's idempotency key, or finds the first response to it. `content` identifies the body.
    pub async fn claim(
        self: &Arc<Self>,
        CallRequest { arrival, caller, .. }: &CallRequest,
        content: &Bytes,
    ) -> Result<ClaimOutcome, Rejection> {
        let Some(hash) = arrival.idempotency_key else { return Ok(ClaimOutcome::NoKey) };
        let target = arrival.target.clone();
        let content = content.clone();
        let hashing = self
            .node
            .host
            .compute_if_large(content.len(), move || idempotency_key::fingerprint(&target, &content));
        let fingerprint = hashing.await?;
        let principal = caller.principal();
        let hash = ShortDigest(principal.tenant_id.scope(hash.0));
        let claim = KeyClaim {
            key: IdempotencyKey { hash, tenant: principal.tenant.clone() },
            fingerprint,
            request: arrival.request,
        };
        Ok(Box::pin(claim_key(self, claim, arrival.key?, principal.idempotency_fallback)).await?)
    }

    /// Removes the responses of the API keys that have ended.
    pub fn erase(&self, has_ended: impl Fn(&KeyHash) -> bool) {
        self.responses.erase(has_ended);
    }

    /// Waits, for a few seconds at most, until central knows how every call ended.
    pub async fn flush(&self) {
        self.remote.flush().await;
    }

    /// Serves another edge's request for a cached response.
    pub async fn serve_replay(
        &self,
        connection: &MeshConnection,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let replay = receiver.receive_request(&exchange::REPLAY).await?;
        // The body follows in data frames, which share its bytes among concurrent requests.
        let mut head = self
            .stored(replay)
            .filter(|_| self.remote.snapshots.may_send(&replay.api_key, &connection.peer().region));
        let body = head.as_mut().map(|head| std::mem::take(&mut head.body));
        sender.send_reply(&exchange::REPLAY, &head).await?;
        sender.send_data(body.unwrap_or_default()).await?;
        sender.finish()
    }

    /// The response, unless the key's lists or guardrails have since changed so as to withhold it.
    fn stored(&self, replay: ReplayRequest) -> Option<ReplayedResponse> {
        let NodeContext { host, snapshots, .. } = &*self.node;
        let caller = identity::identify(Ok(replay.api_key), snapshots, host.now(), || host.wall()).ok()?;
        let found = self.responses.get(&caller.principal().tenant, replay, host.now())?;
        found.clearance.check(&caller).is_ok().then_some(found.response.stored)
    }

    async fn sweep(&self) {
        loop {
            self.node.host.sleep(SWEEP_INTERVAL).await;
            let now = self.node.host.now();
            self.keys.lock().sweep(now);
            self.responses.sweep(now);
        }
    }
}
