//! Admits a shadow copy or a probe. It takes nothing from the node's limiter, and is dropped where a client's call would queue or
//! be downgraded.

use edge_front::limits::{LimitPermits, RateLimitStatus};
use edge_route::convert::ParsedCall;
use edge_route::request::CallRequest;
use edge_route::routing::CallRoute;
use edge_route::routing::downgrade::{Downgrade, DowngradeKinds};

use super::{Admission, AdmissionPermit, billing_identity, model_limit_request, thresholds};

/// Why a copy is not admitted.
#[derive(Clone, Copy, Debug)]
pub enum ShadowRefusal {
    /// Its model is unavailable or at a limit.
    Busy,
    Budget,
}

impl Admission {
    /// Takes a slot in the model's limiter, and holds the call's worst case under every budget that pays for it.
    ///
    /// # Errors
    /// The [`ShadowRefusal`]; everything acquired so far is released.
    pub async fn admit_internal(
        &self,
        request: &CallRequest,
        call: &ParsedCall,
        route: &CallRoute,
    ) -> Result<AdmissionPermit, ShadowRefusal> {
        let CallRequest { arrival, caller, .. } = request;
        let model = route.first(&self.view.load(), &[]).ok_or(ShadowRefusal::Busy)?;
        let reached = thresholds::evaluate(call, route.payers(), caller.principal(), &self.budgets);
        if reached.refused.is_some() || reached.downgrade != Downgrade::default() {
            return Err(ShadowRefusal::Budget);
        }
        let limit_request = model_limit_request(caller, route, &model).map(|request| request.cloned());
        let (mut model_limits, mut allowance) =
            LimitPermits::acquire(&self.limit_queue, limit_request.as_slice(), self.node.host.now())
                .map_err(|_limited| ShadowRefusal::Busy)?;
        model_limits.confirm(&mut allowance).await.map_err(|_limited| ShadowRefusal::Busy)?;
        let hold_amounts = route.hold_amounts();
        let identity = billing_identity(self, request);
        let hold = self
            .budgets
            .hold(arrival.request, identity, &hold_amounts)
            .await
            .map_err(|_short| ShadowRefusal::Budget)?;
        Ok(AdmissionPermit {
            hold: Some(hold),
            hold_amounts,
            payers: route.payers().to_vec(),
            notices: Vec::new(),
            lowered_cap: None,
            conversation: None,
            downgrade: DowngradeKinds::default(),
            rate_limits: RateLimitStatus::default(),
            caller_limits: LimitPermits::empty(&self.limit_queue),
            model_limits: Some(model_limits),
        })
    }
}
