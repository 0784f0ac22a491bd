//! A call's part of one subject's shared limits, returned on drop.

use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use tokio::sync::oneshot;
use upstream::sharing::{Claim, Decision, LimitSharing};

use super::{ShareRefusal, SharingNode};

/// Longer than it takes to notice a silent coordinator and agree on the next.
const DECISION_TIMEOUT: Duration = Duration::from_secs(6);
/// The retry delay of a call that got no decision.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// If it is dropped unsettled, the call counts against no rate.
#[derive(Debug)]
pub struct SharePermit {
    node: Arc<SharingNode>,
    parts: Vec<PermitPart>,
    used_tokens: Option<u64>,
}

/// The claim on one limit.
#[derive(Debug)]
struct PermitPart {
    claim: Claim,
    /// Set once the claim is admitted.
    refilled_at: Option<Mono>,
    /// Kept here, so that a call that is cancelled loses no slot.
    decision: Option<oneshot::Receiver<Decision>>,
}

impl SharePermit {
    pub(super) fn reserve(node: &Arc<SharingNode>, claims: impl Iterator<Item = Claim>) -> Self {
        let parts = node.update(|state, now| {
            let part = |claim: Claim| PermitPart {
                refilled_at: state.sharing.try_take(&claim, now),
                claim,
                decision: None,
            };
            claims.map(part).collect()
        });
        Self { node: Arc::clone(node), parts, used_tokens: None }
    }

    pub fn is_confirmed(&self) -> bool {
        self.parts.iter().all(|part| part.refilled_at.is_some())
    }

    /// Asks the coordinator for what the node's shares did not cover. It asks for one limit after another, so that two
    /// calls do not each get one of two limits and both fail.
    ///
    /// # Errors
    /// [`ShareRefusal`]; drop the permit then.
    pub async fn confirm(&mut self) -> Result<(), ShareRefusal> {
        for part in self.parts.iter_mut().filter(|part| part.refilled_at.is_none()) {
            part.ask(&self.node).await?;
        }
        Ok(())
    }

    /// Whether other calls have left at least half of every request rate that nodes share.
    pub(crate) fn has_spare_requests(&self) -> bool {
        let state = self.node.state.lock();
        let now = self.node.host.now();
        let ids = self.parts.iter().map(|part| &part.claim.id);
        let rates = ids.filter(|id| id.kind.period().is_some() && !id.kind.counts_tokens());
        rates
            .filter_map(|id| state.sharing.status(id, now))
            .all(|rate| rate.remaining + 1 >= rate.limit.div_ceil(2))
    }

    /// Learns the state of each limit, for a request that takes nothing.
    pub async fn refresh(&mut self) {
        for part in self.parts.iter_mut().filter(|part| part.refilled_at.is_none()) {
            let _is_exhausted = part.ask(&self.node).await.is_err();
        }
    }

    /// Records that the call was made and used `tokens`. Rates count it even if it was not confirmed.
    pub const fn settle(&mut self, tokens: u64) {
        self.used_tokens = Some(tokens);
    }

    /// Frees the slots of a call that has ended but is not settled yet.
    pub fn release_slots(&mut self) {
        self.node.update(|state, now| {
            for part in self.parts.extract_if(.., |part| part.claim.id.kind.period().is_none()) {
                part.end(&mut state.sharing, None, now);
            }
        });
    }
}

impl Drop for SharePermit {
    fn drop(&mut self) {
        self.node.update(|state, now| {
            for part in self.parts.drain(..) {
                part.end(&mut state.sharing, self.used_tokens, now);
            }
        });
    }
}

impl PermitPart {
    async fn ask(&mut self, node: &SharingNode) -> Result<(), ShareRefusal> {
        let kind = self.claim.id.kind;
        let (sender, receiver) = oneshot::channel();
        node.update(|state, now| {
            let ticket = state.sharing.ask(&self.claim, now);
            state.asking.insert(ticket, (self.claim.clone(), sender));
        });
        let receiver = self.decision.insert(receiver);
        let mut decision = receiver.try_recv().ok();
        if decision.is_none() {
            decision = node.host.timeout(DECISION_TIMEOUT, receiver).await.ok().and_then(Result::ok);
            node.metrics.record_wait(decision.map(|decision| matches!(decision, Decision::Admitted(_))));
        }
        match decision {
            Some(Decision::Admitted(refilled_at)) => {
                self.refilled_at = Some(refilled_at);
                Ok(())
            }
            Some(Decision::Refused(until)) => Err(ShareRefusal { kind, until }),
            None => {
                Err(ShareRefusal { kind, until: kind.period().map(|_period| node.host.now() + RETRY_AFTER) })
            }
        }
    }

    fn end(mut self, sharing: &mut LimitSharing, used_tokens: Option<u64>, now: Mono) {
        if let Some(Ok(Decision::Admitted(refilled_at))) =
            self.decision.as_mut().map(oneshot::Receiver::try_recv)
        {
            self.refilled_at = Some(refilled_at);
        }
        let kind = self.claim.id.kind;
        let amount = self.claim.amount;
        let actual = used_tokens.map_or(0, |tokens| if kind.counts_tokens() { tokens } else { amount });
        match self.refilled_at {
            Some(refilled_at) => sharing.settle(&self.claim, actual, refilled_at, now),
            None if kind.period().is_some() => {
                sharing.settle(&Claim { amount: 0, ..self.claim }, actual, now, now);
            }
            None => {}
        }
    }
}
