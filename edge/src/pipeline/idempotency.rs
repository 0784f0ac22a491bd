//! `Idempotency-Key`: one call and one charge for a key, whichever edges its repeats reach (IETF
//! draft-ietf-httpapi-idempotency-key-header).
//!
//! Decided here, before a call is admitted: whether it is the first with its key, which central commits, and else what the
//! repeat gets: the first answer, or the reason why not. Calls without the header never come here.

mod guard;
mod keys;
mod remote;
mod request;
mod slots;

use std::sync::Arc;
use std::time::Duration;

use base::{KeyHash, RequestId, Role};
use http::{HeaderName, HeaderValue};
use mesh::{FrameReceiver, FrameSender, MeshConnection, MeshError};
use runtime::{Host, Lock, StopToken};
use wire::frame::FrameKind;
use wire::idempotency::{
    ClaimHolder, ClaimResponse, IdempotencyFallback, KeyClaim, ReplayRequest, ReplayedResponse,
};
use wire::ledger::Outcome;

use crate::pipeline::cache::{CachedResponse, ResponseCache};
use crate::pipeline::services::Edge;
pub(crate) use guard::ClaimGuard;
use keys::RecentKeys;
pub(crate) use remote::IdempotencyClient;
pub(crate) use request::{HEADER, fingerprint, key};

/// Marks a replay, as in Stripe's API.
pub(crate) const REPLAYED: (HeaderName, HeaderValue) =
    (HeaderName::from_static("idempotent-replayed"), HeaderValue::from_static("true"));

/// How long an answer is kept: longer than the ten minutes after which OpenAI's and Anthropic's clients give a call up and repeat it.
const RESPONSE_TTL: Duration = Duration::from_secs(15 * 60);

/// How often expired answers are dropped when nobody asks for any.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// What an edge knows of idempotency keys.
#[derive(Debug)]
pub(crate) struct IdempotencyStore {
    host: Host,
    remote: IdempotencyClient,
    keys: Lock<RecentKeys>,
    responses: ResponseCache<RequestId>,
}

/// What a call with a key may go on to.
#[derive(Debug)]
pub(crate) enum ClaimOutcome {
    /// It is the first, and has the key.
    First(Arc<ClaimGuard>),
    /// It repeats a call whose answer is at hand.
    Repeat(CachedResponse),
}

/// Why a call with a key is neither made nor replayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IdempotencyError {
    /// The first request is not over.
    #[error("{0} is in progress")]
    InProgress(RequestId),
    /// The first request had another path or body.
    #[error("{0} asked for something else")]
    Mismatch(RequestId),
    /// The first request is over, and its answer cannot be had.
    #[error("{0} used the key")]
    Used(RequestId, Outcome),
    /// Central has no room for the key.
    #[error("there are too many keys")]
    Full,
    /// Central cannot be asked.
    #[error("central cannot be asked")]
    Unavailable,
}

/// Claims a call's key, or finds what its repeat gets. Cancel safe: a claim that is given up is released.
///
/// # Errors
/// [`IdempotencyError`]; the call must not be dispatched.
pub(crate) async fn claim_key(
    edge: &Arc<Edge>,
    claim: KeyClaim,
    api_key: KeyHash,
    fallback: IdempotencyFallback,
) -> Result<ClaimOutcome, IdempotencyError> {
    let store = &edge.idempotency;
    let known = store.keys.lock().holder(&claim.key, edge.host.now());
    if let Some(first) = known {
        return repeat(edge, &claim, api_key, first).await;
    }
    let mut guard = ClaimGuard::new(edge, claim.clone(), api_key);
    let verdict = {
        // Too many claims are no sign that central is away: no tenant falls back for that.
        let _slot =
            store.remote.acquire_slot(&claim.key.tenant).await.ok_or(IdempotencyError::Unavailable)?;
        guard.claim_at_central().await
    };
    let is_local = match (verdict, fallback) {
        (Some(ClaimResponse::Granted), _) => false,
        (None, IdempotencyFallback::Local) => true,
        (Some(ClaimResponse::Taken(first)), _) => {
            drop(guard);
            return repeat(edge, &claim, api_key, first).await;
        }
        (Some(ClaimResponse::Full), _) => return Err(IdempotencyError::Full),
        (Some(ClaimResponse::Concluded), _) | (None, IdempotencyFallback::Refuse) => {
            return Err(IdempotencyError::Unavailable);
        }
    };
    // Another call may have taken the key here meanwhile, without central.
    let taken = store.keys.lock().claim(&claim, &edge.node, edge.host.now());
    if let Err(first) = taken {
        return repeat(edge, &claim, api_key, first).await;
    }
    edge.metrics.edge().idempotency(if is_local { "local" } else { "claimed" });
    guard.is_local = is_local;
    Ok(ClaimOutcome::First(Arc::new(guard)))
}

async fn repeat(
    edge: &Edge,
    claim: &KeyClaim,
    api_key: KeyHash,
    first: ClaimHolder,
) -> Result<ClaimOutcome, IdempotencyError> {
    if first.fingerprint != claim.fingerprint {
        return Err(IdempotencyError::Mismatch(first.request));
    }
    let (store, replay) = (&edge.idempotency, ReplayRequest { request: first.request, api_key });
    let stored_response = match first.outcome {
        // A caller has its answer before central hears that the call is over.
        None | Some(Outcome::Complete) if first.edge == edge.node => store.stored(replay),
        None | Some(Outcome::Complete) => {
            store.remote.fetch(&first.edge, replay, &store.responses.copying).await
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
    /// Knows no key yet. Until `stop`, it reports conclusions to central and drops expired answers.
    pub(crate) fn start(host: &Host, remote: IdempotencyClient, stop: StopToken) -> Arc<Self> {
        let (keys, responses) = Default::default();
        let started = Arc::new(Self { host: host.clone(), remote, keys, responses });
        let store = Arc::clone(&started);
        drop(host.spawn("idempotency", async move {
            tokio::select! {
                biased;
                () = stop.requested() => {}
                () = store.remote.report() => {}
                () = store.sweep() => {}
            }
        }));
        started
    }

    /// Waits, for a few seconds at most, until central knows how every call ended.
    pub(crate) async fn flush(&self) {
        self.remote.flush().await;
    }

    /// Answers another edge that asks for a stored answer.
    pub(crate) async fn serve_replay(
        &self,
        connection: &MeshConnection,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        if connection.peer().role != Role::Edge {
            tracing::warn!(peer = %connection.peer(), "a node that is no edge asked for a stored answer");
            return Ok(());
        }
        let replay: ReplayRequest = receiver.expect(FrameKind::RPC_REQUEST).await?;
        // The body follows in data frames, which share its bytes however many ask at once.
        let mut head = self
            .stored(replay)
            .filter(|_| self.remote.snapshots.may_send(&replay.api_key, &connection.peer().region));
        let body = head.as_mut().map(|head| std::mem::take(&mut head.body));
        sender.send(FrameKind::RPC_REPLY, &head).await?;
        sender.send_data(body.unwrap_or_default()).await?;
        sender.finish()
    }

    fn stored(&self, replay: ReplayRequest) -> Option<ReplayedResponse> {
        self.responses
            .get((replay.api_key, replay.request), self.host.now())
            .map(|(stored, _age)| stored.stored)
    }

    async fn sweep(&self) {
        loop {
            self.host.sleep(SWEEP_INTERVAL).await;
            self.responses.sweep(self.host.now());
        }
    }
}
