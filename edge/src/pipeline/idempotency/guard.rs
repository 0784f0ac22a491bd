//! A call's claim to its key, from before central is asked until the call is over. The call's account and the copy of its
//! answer share it; when both are done with it, the answer is stored and the key is kept or released, here and at central.

use std::sync::Arc;
use std::time::Duration;

use base::{Amount, KeyHash, NanoUsd, Usage};
use http::{HeaderValue, Response};
use runtime::{Late, Lock, Stopper};
use wire::idempotency::{Claim, Conclusion, StoredAnswer, Verdict};
use wire::ledger::{Outcome, Receipt};

use super::LIFETIME;
use crate::ingress::{Answer, headers};
use crate::pipeline::cache::Replayed;
use crate::pipeline::services::Edge;
use crate::rejection::Rejection;

/// How long an error is held back for its key's release to commit, so that a prompt retry finds the key free.
const RELEASED_WITHIN: Duration = Duration::from_secs(1);

/// Concludes a claim when it is dropped.
#[derive(Debug)]
pub(crate) struct Guard {
    edge: Arc<Edge>,
    claim: Claim,
    api_key: KeyHash,
    /// Whether the call goes on without central's word.
    pub(super) is_local: bool,
    /// Whether central may have granted the claim, or may yet.
    is_sent: bool,
    conclusion: Lock<Conclusion>,
    answer: Lock<Option<StoredAnswer>>,
    /// Dropped once central has the conclusion.
    reported: Lock<Option<Stopper>>,
}

impl Guard {
    pub(super) fn new(edge: &Arc<Edge>, claim: Claim, api_key: KeyHash) -> Self {
        Self {
            edge: Arc::clone(edge),
            claim,
            api_key,
            is_local: false,
            is_sent: false,
            conclusion: Lock::new(Conclusion::Release),
            answer: Lock::default(),
            reported: Lock::default(),
        }
    }

    /// Central's verdict; `None` when it gave none in time. A claim that was sent is concluded whatever the verdict: an
    /// earlier copy of it may still be on its way to the log.
    pub(super) async fn ask_central(&mut self) -> Option<Verdict> {
        self.edge.idempotency.remote.claim(&self.claim, &mut self.is_sent).await
    }

    /// The call is admitted: from now on it keeps its key, unless its receipt shows that it came to nothing.
    pub(crate) fn admitted(&self) {
        *self.conclusion.lock() = Conclusion::Keep(Outcome::Lost);
    }

    /// The call has its receipt, and `is_answered` when any of an answer was sent. Work keeps the key even where it has no price.
    pub(crate) fn settled(&self, receipt: &Receipt, is_answered: bool) {
        let is_charged =
            receipt.cost > NanoUsd(0) || receipt.charges.iter().any(|charge| charge.amount > Amount::ZERO);
        let is_used = is_answered || is_charged || receipt.estimated || receipt.usage != Usage::default();
        let is_forgotten = base::mutant!(ChargedKeyFreed) && receipt.outcome == Outcome::CallerGone;
        *self.conclusion.lock() =
            if is_used && !is_forgotten { Conclusion::Keep(receipt.outcome) } else { Conclusion::Release };
    }

    /// Passes on what the call came to: an answer, copied as it goes, or what no model answered, once the key is free.
    pub(crate) async fn finish(
        self: Arc<Self>,
        result: Result<Response<Answer>, Rejection>,
    ) -> Result<Response<Answer>, Rejection> {
        let is_released = *self.conclusion.lock() == Conclusion::Release;
        if result.is_ok() && !is_released {
            return result.map(|response| self.copied(response));
        }
        if !self.is_local {
            let (host, (reporting, reported)) = (self.edge.host.clone(), Stopper::new());
            *self.reported.lock() = Some(reporting);
            drop(self);
            let (Ok(()) | Err(Late)) = host.timeout(RELEASED_WITHIN, reported.wanted()).await;
        }
        result
    }

    fn copied(self: Arc<Self>, mut response: Response<Answer>) -> Response<Answer> {
        if self.is_local {
            response.headers_mut().insert(headers::SCOPE, HeaderValue::from_static("local"));
        }
        let edge = Arc::clone(&self.edge);
        edge.idempotency
            .answers
            .copied(&edge.flows, response, move |answer| *self.answer.lock() = Some(answer))
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let (own, conclusion) = (&self.edge.idempotency, *self.conclusion.lock());
        if let (Conclusion::Keep(Outcome::Complete), Some(answer)) = (conclusion, self.answer.lock().take()) {
            let of = self.claim.request;
            own.answers.put((self.api_key, of), Replayed { of, answer }, self.edge.host.now(), LIFETIME);
        }
        own.keys.lock().conclude(&self.claim, conclusion);
        let is_news = self.is_sent || conclusion != Conclusion::Release;
        if is_news && !own.remote.conclude(self.claim.clone(), conclusion, self.reported.lock().take()) {
            self.edge.metrics.edge().idempotency("unreported");
        }
    }
}
