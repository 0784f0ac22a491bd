//! Rate limits for work that takes no concurrency slot of its own: a replay, a resumed stream and a session's turn.

use base::{ModelName, Tokens};
use edge_core::limits::{Cost, LimitExceeded};
use edge_front::identity::Caller;
use edge_front::limits::{LimitRefusal, RateLimitStatus, shared};
use edge_front::rejection::Rejection;
use edge_front::snapshot::SharedLimiter;
use edge_route::request::CallRequest;
use egress::{SharePermit, ShareRequest};
use wire::catalog::Limits;

use super::{Admission, AdmissionError, LimitLevel};

impl Admission {
    pub async fn admit_replay(&self, request: &mut CallRequest) -> Result<(), Rejection> {
        self.count_repeat(&request.caller).await.map_err(|denied| self.refuse(request, denied))
    }

    /// Counts a request for an earlier response. Token rates do not apply, since that response may have used them up.
    pub async fn count_repeat(&self, caller: &Caller) -> Result<(), AdmissionError> {
        self.count_request(caller, None).await
    }

    /// Counts a further response in a session with `model`.
    pub async fn count_turn(&self, caller: &Caller, model: &ModelName) -> Result<(), AdmissionError> {
        self.count_request(caller, Some(model)).await
    }

    /// Counts the tokens of a session's response.
    pub fn count_tokens(&self, caller: &Caller, model: &ModelName, Tokens(tokens): Tokens) {
        for limiter in limiters(caller, Some(model)).map(|(_level, limiter)| limiter).chain([&self.limiter]) {
            limiter.lock().charge(self.node.host.now(), Cost { tokens, ..Cost::default() });
            if let Some(mut share) = self.reserve_rates(limiter, Cost::default(), true) {
                share.settle(tokens);
            }
        }
    }

    async fn count_request(&self, caller: &Caller, model: Option<&ModelName>) -> Result<(), AdmissionError> {
        let cost = Cost { is_new_call: true, ..Cost::default() };
        let mut shares: Vec<_> = limiters(caller, model)
            .filter_map(|(level, limiter)| Some((level, self.reserve_rates(limiter, cost, model.is_some())?)))
            .collect();
        for (level, share) in &mut shares {
            let refused =
                Box::pin(share.confirm()).await.err().map(|refusal| (*level, shared::exceeded(refusal)));
            if let Some(refusal) = LimitRefusal::of(None, refused, RateLimitStatus::default()) {
                return Err(AdmissionError::Limit(refusal));
            }
        }
        self.count_locally(caller, model)?;
        shares.iter_mut().for_each(|(_level, share)| share.settle(0));
        Ok(())
    }

    fn reserve_rates(
        &self,
        limiter: &SharedLimiter,
        cost: Cost,
        with_tokens: bool,
    ) -> Option<Box<SharePermit>> {
        let limiter = limiter.lock();
        let mut limits = Limits { concurrency: None, ..*limiter.limits() };
        if !with_tokens {
            (limits.tokens_per_min, limits.tokens_per_day) = (None, None);
        }
        self.limit_queue.shared_limits().reserve(&ShareRequest { limits, ..shared::request(&limiter, cost)? })
    }

    fn count_locally(&self, caller: &Caller, model: Option<&ModelName>) -> Result<(), AdmissionError> {
        let now = self.node.host.now();
        let cost = Cost { is_new_call: true, ..Cost::default() };
        let mut locked: Vec<_> =
            limiters(caller, model).map(|(level, limiter)| (level, limiter.lock())).collect();
        let exceeded = locked.iter().flat_map(|(level, limiter)| {
            limiter
                .exceeded_rates(now, cost)
                .filter(|(kind, _until)| model.is_some() || !kind.counts_tokens())
                .map(|(kind, until)| (*level, LimitExceeded::Rate(kind, until)))
        });
        let longest = exceeded.max_by_key(|(_level, exceeded)| exceeded.until());
        if let Some(refusal) = LimitRefusal::of(None, longest, RateLimitStatus::default()) {
            return Err(AdmissionError::Limit(refusal));
        }
        locked.iter_mut().for_each(|(_level, limiter)| limiter.charge(now, cost));
        Ok(())
    }
}

/// In locking order.
fn limiters<'a>(
    caller: &'a Caller,
    model: Option<&ModelName>,
) -> impl Iterator<Item = (LimitLevel, &'a SharedLimiter)> + use<'a> {
    let principal = caller.principal();
    let of_model = model.and_then(|model| caller.snapshot().model_limiter(model));
    [
        (LimitLevel::Tenant, &principal.tenant_limiter),
        (LimitLevel::App, &principal.app_limiter),
        (LimitLevel::Key, &principal.key_limiter),
    ]
    .into_iter()
    .chain(of_model.map(|limiter| (LimitLevel::Model, limiter)))
}
