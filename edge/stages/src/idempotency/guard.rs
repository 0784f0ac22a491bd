//! A call's claim on its idempotency key, from before central is asked until the call ends. The call's state and the
//! copy of its response share the guard. When both are done, the response is cached and the key is retained or
//! released, locally and at central.

use std::sync::Arc;
use std::time::Duration;

use base::{Amount, KeyHash, Mono, NanoUsd, Usage};
use edge_call::settle::{CallHook, OpenCall};
use edge_front::ingress::{ResponseBody, headers};
use edge_front::rejection::Rejection;
use edge_route::destination::Clearance;
use http::{HeaderValue, Response};
use runtime::{Elapsed, Lock, StopHandle};
use wire::idempotency::{ClaimConclusion, ClaimResponse, KeyClaim, ReplayedResponse};
use wire::ledger::{Outcome, Receipt};

use super::IdempotencyStore;
use super::responses::Replayable;
use crate::cache::CachedResponse;

/// How long an error response waits for the key's release to commit, so that an immediate retry finds the key free.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Concludes a claim when it is dropped.
#[derive(Debug)]
pub struct ClaimGuard {
    store: Arc<IdempotencyStore>,
    claim: KeyClaim,
    api_key: KeyHash,
    /// Whether the call proceeds without central's verdict.
    pub(super) is_local: bool,
    /// Whether central may have granted the claim, or may yet.
    is_sent: bool,
    conclusion: Lock<ClaimConclusion>,
    response: Lock<Option<(ReplayedResponse, Clearance)>>,
    /// Dropped once central has the conclusion.
    reported: Lock<Option<StopHandle>>,
}

impl ClaimGuard {
    pub(super) fn new(store: &Arc<IdempotencyStore>, claim: KeyClaim, api_key: KeyHash) -> Self {
        Self {
            store: Arc::clone(store),
            claim,
            api_key,
            is_local: false,
            is_sent: false,
            conclusion: Lock::new(ClaimConclusion::Release),
            response: Lock::default(),
            reported: Lock::default(),
        }
    }

    /// Central's verdict; `None` on timeout. A claim that was sent is concluded whatever the verdict, because an
    /// earlier copy may still reach the log.
    pub(super) async fn claim_at_central(&mut self) -> Option<ClaimResponse> {
        self.store.remote.claim(&self.claim, &mut self.is_sent).await
    }

    /// Concludes the claim of a background response by its start, so that a retry gets its id while it runs.
    pub fn conclude_by_start(&self, has_started: bool) {
        *self.conclusion.lock() =
            if has_started { ClaimConclusion::Keep(Outcome::Complete) } else { ClaimConclusion::Release };
    }

    /// Returns the call's result. A response is copied as it is sent; if no model responded, the result waits until the
    /// key is released.
    pub async fn finish(
        self: Arc<Self>,
        result: Result<Response<ResponseBody>, Rejection>,
    ) -> Result<Response<ResponseBody>, Rejection> {
        let is_released = *self.conclusion.lock() == ClaimConclusion::Release;
        if result.is_ok() && !is_released {
            return result.map(|response| self.tee(response));
        }
        if !self.is_local {
            let host = self.store.node.host.clone();
            let (reporting, reported) = StopHandle::new();
            *self.reported.lock() = Some(reporting);
            drop(self);
            let (Ok(()) | Err(Elapsed)) = host.timeout(RELEASE_TIMEOUT, reported.requested()).await;
        }
        result
    }

    fn tee(self: Arc<Self>, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
        if self.is_local {
            response.headers_mut().insert(headers::SCOPE_HEADER, HeaderValue::from_static("local"));
        }
        let store = Arc::clone(&self.store);
        let clearance: Clearance = response.extensions().get().cloned().unwrap_or_default();
        let claim = self.claim.clone();
        store.responses.tee(&store.node.stall_monitor, &claim, response, move |answer| {
            *self.response.lock() = Some((answer, clearance.clone()));
        })
    }
}

impl CallHook for ClaimGuard {
    /// From admission on, the call keeps its key unless its receipt shows that no work was done.
    fn on_admitted(&self) {
        *self.conclusion.lock() = ClaimConclusion::Keep(Outcome::Lost);
    }

    /// Concludes from the receipt; `has_response` means that some response bytes were sent. Any work keeps the key,
    /// even if it is free.
    fn on_settled(&self, open: &OpenCall, receipt: &Receipt, _ended: Mono) {
        let has_response = open.response.chunks > 0;
        let is_charged =
            receipt.cost > NanoUsd(0) || receipt.charges.iter().any(|charge| charge.amount > Amount::ZERO);
        let is_used = has_response || is_charged || receipt.estimated || receipt.usage != Usage::default();
        let is_forgotten = base::mutant!(ChargedKeyFreed) && receipt.outcome == Outcome::CallerGone;
        *self.conclusion.lock() = if is_used && !is_forgotten {
            ClaimConclusion::Keep(receipt.outcome)
        } else {
            ClaimConclusion::Release
        };
    }
}

impl Drop for ClaimGuard {
    fn drop(&mut self) {
        let store = &self.store;
        let conclusion = *self.conclusion.lock();
        if let (ClaimConclusion::Keep(Outcome::Complete), Some((stored, clearance))) =
            (conclusion, self.response.lock().take())
        {
            let request = self.claim.request;
            store.responses.put(
                &self.claim.key.tenant,
                self.api_key,
                Replayable { response: CachedResponse { request, stored }, clearance },
                self.store.node.host.now(),
            );
        }
        store.keys.lock().conclude(&self.claim, conclusion);
        let must_report = self.is_sent || conclusion != ClaimConclusion::Release;
        if must_report && !store.remote.conclude(self.claim.clone(), conclusion, self.reported.lock().take())
        {
            self.store.node.metrics.idempotency("unreported");
        }
    }
}
