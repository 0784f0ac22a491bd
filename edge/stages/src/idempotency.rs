//! `Idempotency-Key`: one call and one charge per key, whichever edges its retries reach (IETF
//! draft-ietf-httpapi-idempotency-key-header).
//!
//! Before admission, this stage claims the key, which central commits. A retry gets the first response, or an error
//! that explains why it cannot. Calls without the header skip the stage.

mod guard;
mod outbox;
mod remote;
mod responses;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::{Code, KeyHash, Mono, Name, RequestId, TenantLru, TenantName};
use bytes::Bytes;
use edge_call::observe::CallReporter;
use edge_front::identity;
use edge_front::ingress::{ResponseBody, idempotency_key};
use edge_front::rejection::{DEFAULT_RETRY_AFTER, Rejection};
use edge_route::context::NodeContext;
use edge_route::request::CallRequest;
use egress::{MemoryBudget, MemoryFullError};
use http::{HeaderName, HeaderValue, Response};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use runtime::{Lock, StopToken};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use wire::exchange;
use wire::idempotency::{
    ArchivedClaim, ClaimConclusion, ClaimHolder, ClaimResponse, IdempotencyFallback, IdempotencyKey,
    KEY_LIFETIME, KeyClaim, ReplayRequest, ReplayedResponse, ShortDigest,
};
use wire::ledger::Outcome;

use crate::cache::CachedResponse;
use responses::ResponseCache;

pub use guard::ClaimGuard;
pub use remote::IdempotencyClient;

/// Marks a replay, as in Stripe's API.
const REPLAYED: (HeaderName, HeaderValue) =
    (HeaderName::from_static("idempotent-replayed"), HeaderValue::from_static("true"));

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// A quarter of a connection's streams, which relayed calls also need.
const MAX_CLAIMS: usize = 512;
const MAX_CLAIMS_PER_TENANT: usize = 128;
/// Beyond this many, the tenant with the most loses its oldest. Each takes about 300 bytes.
const MAX_KEYS: usize = 65_536;
/// Keys expire continuously, so a slot may be free soon.
const KEYS_FULL_RETRY_AFTER: Duration = Duration::from_secs(60);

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

/// A tenant permit and a node permit, released on drop.
type ClaimSlot<'a> = (OwnedSemaphorePermit, SemaphorePermit<'a>);

/// Semaphores that limit concurrent idempotency claims, in total and per tenant. Claims precede the tenant's limits, so
/// each tenant gets only a share of the slots.
#[derive(Debug)]
struct ClaimSlots {
    all: Semaphore,
    /// Semaphores of the tenants that hold or await a slot.
    shares: Lock<BTreeMap<TenantName, Weak<Semaphore>>>,
}

impl ClaimSlots {
    fn new() -> Self {
        Self { all: Semaphore::new(MAX_CLAIMS), shares: Lock::default() }
    }

    /// Waits for a slot, first within the tenant's share.
    async fn acquire(&self, tenant: &TenantName) -> Option<ClaimSlot<'_>> {
        Some((self.share(tenant).acquire_owned().await.ok()?, self.all.acquire().await.ok()?))
    }

    fn share(&self, tenant: &TenantName) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.get(tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Arc::new(Semaphore::new(MAX_CLAIMS_PER_TENANT));
            shares.retain(|_tenant, share| share.strong_count() > 0);
            shares.insert(tenant.clone(), Arc::downgrade(&share));
            share
        })
    }
}

/// Keys with their holders and claim times. They resolve local retries without central, and are the only check while
/// central is unavailable.
#[derive(Debug)]
struct RecentKeys(TenantLru<ShortDigest, ClaimHolder, Mono>);

impl Default for RecentKeys {
    fn default() -> Self {
        Self(TenantLru::with_capacity(MAX_KEYS))
    }
}

impl RecentKeys {
    /// The call at this edge that has a key.
    fn holder(&self, key: &IdempotencyKey, now: Mono) -> Option<ClaimHolder> {
        let (holder, since) = self.0.peek(&key.tenant, &key.hash)?;
        (now.since(since) < KEY_LIFETIME).then(|| holder.clone())
    }

    /// Assigns a key to a call at this `edge`.
    ///
    /// # Errors
    /// The call that already holds the key.
    fn claim(&mut self, claim: &KeyClaim, edge: &Name, now: Mono) -> Result<(), ClaimHolder> {
        let KeyClaim { key, fingerprint, request } = claim.clone();
        if let Some(first) = self.holder(&key, now) {
            return Err(first);
        }
        let holder = ClaimHolder { request, fingerprint, edge: edge.clone(), outcome: None };
        self.0.put(&key.tenant, key.hash, holder, 1, now);
        Ok(())
    }

    /// Records the end of a call. Does nothing unless the call holds its key.
    fn conclude(&mut self, claim: &KeyClaim, conclusion: ClaimConclusion) {
        let IdempotencyKey { tenant, hash } = &claim.key;
        let own = self.0.peek_mut(tenant, hash).filter(|holder| holder.request == claim.request);
        let Some(holder) = own else { return };
        match conclusion {
            ClaimConclusion::Keep(outcome) => holder.outcome = Some(outcome),
            ClaimConclusion::Release => drop(self.0.remove(tenant, hash)),
        }
    }

    /// Removes expired keys, which would otherwise reduce other tenants' shares.
    fn sweep(&mut self, now: Mono) {
        self.0.expire(now, KEY_LIFETIME);
    }
}

impl From<IdempotencyError> for Rejection {
    fn from(error: IdempotencyError) -> Self {
        match error {
            IdempotencyError::InProgress(first) => Self::new(
                Code::IdempotencyInProgress,
                format!("Request {first} with this Idempotency-Key is in progress. Retry shortly."),
            ).retry_after(DEFAULT_RETRY_AFTER),
            IdempotencyError::Mismatch(first) => Self::new(
                Code::IdempotencyMismatch,
                format!("Request {first} used this Idempotency-Key with another path or body. Use a new key for a new request."),
            ),
            IdempotencyError::Used(first, outcome) => Self::new(
                Code::IdempotencyKeyUsed,
                format!("Request {first} used this Idempotency-Key and {}. Use a new key to send the request again.", describe_outcome(outcome)),
            ),
            IdempotencyError::Archived(first) if first.is_mismatch => Self::new(
                Code::IdempotencyMismatch,
                "An earlier request used this Idempotency-Key with another path or body. Use a new key for a new request.",
            ),
            IdempotencyError::Archived(first) => Self::new(
                Code::IdempotencyKeyUsed,
                format!("An earlier request used this Idempotency-Key and {}. Use a new key to send the request again.", describe_outcome(first.outcome)),
            ),
            IdempotencyError::Full => Self::new(
                Code::IdempotencyKeysFull,
                "Your tenant, or the mesh, has reached its limit of idempotency keys; each expires after 24 hours. Retry later, or without an Idempotency-Key.",
            ).retry_after(KEYS_FULL_RETRY_AFTER),
            IdempotencyError::NoMemory(_) => Self::new(
                Code::Overloaded,
                "This node has no memory left to replay the response for this Idempotency-Key. Retry shortly with the same key.",
            ).retry_after(DEFAULT_RETRY_AFTER),
            IdempotencyError::Unavailable => Self::new(
                Code::IdempotencyUnavailable,
                "This node could not reach central to check the Idempotency-Key. The request was not executed; retry shortly.",
            ).retry_after(DEFAULT_RETRY_AFTER),
        }
    }
}

const fn describe_outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Complete => {
            "was completed, but its response cannot be replayed: responses are cached briefly, and only for the API key that made the request"
        }
        Outcome::CallerGone => "was charged; its client disconnected before the response ended",
        Outcome::Cut | Outcome::Failed => "was charged; its response was cut off",
        Outcome::Lost => "may have been charged; how it ended is not known",
    }
}

#[cfg(test)]
mod tests {
    use base::RequestId;
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_flood_of_one_tenant_leaves_places_to_others() {
        let places = ClaimSlots::new();
        let acquire = |tenant: &str| places.acquire(&tenant.parse().unwrap()).now_or_never().flatten();
        let flood: Vec<_> = (0..MAX_CLAIMS).filter_map(|_claim| acquire("loud")).collect();
        assert!(acquire("quiet").is_some());
        assert_eq!(flood.len(), MAX_CLAIMS_PER_TENANT);
    }

    #[test]
    fn other_tenants_keys_do_not_evict_a_key() {
        let mut keys = RecentKeys::default();
        let edge = "edge".parse().unwrap();
        keys.claim(&claim("quiet", 0), &edge, Mono::ZERO).unwrap();
        for (number, tenant) in (1..=MAX_KEYS as u128 + 2).zip(["loud", "louder"].into_iter().cycle()) {
            keys.claim(&claim(tenant, number), &edge, Mono::ZERO).unwrap();
        }
        let holder =
            |tenant, number, now| keys.holder(&claim(tenant, number).key, now).map(|one| one.request);
        assert_eq!(holder("quiet", 0, Mono::ZERO), Some(RequestId(0)));
        assert_eq!(holder("loud", 1, Mono::ZERO), None);
        assert_eq!(holder("quiet", 0, Mono::ZERO + KEY_LIFETIME), None);
    }

    fn claim(tenant: &str, number: u128) -> KeyClaim {
        let hash = ShortDigest(number.to_be_bytes());
        let key = IdempotencyKey { hash, tenant: tenant.parse().unwrap() };
        KeyClaim { key, fingerprint: hash, request: RequestId(number) }
    }
}
