//! The admission service: its entry points, which also count each decision and describe a refusal.

use std::sync::Arc;

use base::Mono;
use dialect::ClientApi;
use edge_core::limits::{Cost, Limiter};
use edge_front::identity::Caller;
use edge_front::limits::queue::LimitQueue;
use edge_front::limits::{LimitLevel, LimitPermits, LimitRequest, RateLimitStatus};
use edge_front::rejection::Rejection;
use edge_front::snapshot::SharedLimiter;
use edge_link::budget::{BudgetError, Budgets};
use edge_link::regions::reachability::LinkView;
use edge_route::context::NodeContext;
use edge_route::convert::ParsedCall;
use edge_route::overrides;
use edge_route::request::CallRequest;
use edge_route::routing::CallRoute;
use edge_route::routing::downgrade::DowngradeKinds;
use runtime::{Elapsed, Lock};
use wire::catalog::{Limits, Operation};
use wire::limits::LimitScope;

use super::billing_identity;
use super::counting::InputCounter;
use crate::admission::scenarios::ScenarioLimiter;
use crate::admission::{AdmissionError, AdmissionPermit};

/// The limiters and budgets that admit calls.
#[derive(Debug)]
pub struct Admission {
    pub(super) node: Arc<NodeContext>,
    pub(super) view: LinkView,
    pub limiter: SharedLimiter,
    /// Streams that wait for a concurrency slot.
    pub limit_queue: LimitQueue,
    /// Bounds the number of scenario names in receipts.
    pub scenarios: ScenarioLimiter,
    pub budgets: Budgets,
    pub(super) counter: Arc<dyn InputCounter>,
}

impl Admission {
    pub fn new(
        node: &Arc<NodeContext>,
        view: &LinkView,
        budgets: &Budgets,
        sharing: egress::SharedLimits,
        counter: Arc<dyn InputCounter>,
    ) -> Self {
        let limit_queue = LimitQueue::new(&node.host, &node.limits, &node.metrics, sharing);
        budgets.share_rates(&limit_queue);
        let mut limiter = Limiter::new(Limits { scope: Some(LimitScope::Edge), ..node.limits.limits });
        limiter.subject = limiter.limits().tokens_per_day.map(|_limit| "node".into());
        Self {
            node: Arc::clone(node),
            view: view.clone(),
            limiter: Arc::new(Lock::new(limiter)),
            limit_queue,
            scenarios: ScenarioLimiter::default(),
            budgets: budgets.clone(),
            counter,
        }
    }

    /// Takes a slot of the node's limiter for a request whose head has arrived.
    pub fn enter_node(&self, api: ClientApi, now: Mono) -> Result<LimitPermits, Rejection> {
        let cost = Cost { is_new_call: true, ..Cost::default() };
        let limit_request = LimitRequest { level: LimitLevel::Node, limiter: &self.limiter, cost };
        let (mut permits, _allowance) = LimitPermits::acquire(&self.limit_queue, &[limit_request], now)
            .map_err(|limited| self.reject(AdmissionError::Limit(limited), api))?;
        // The request counts against the node's rate limit whatever its outcome.
        permits.settle(0);
        Ok(permits)
    }

    /// Checks rate and concurrency limits, then places a hold on the budgets, within the request's own timeout.
    pub async fn admit(
        &self,
        request: &mut CallRequest,
        call: &mut ParsedCall,
        route: &mut CallRoute,
    ) -> Result<AdmissionPermit, Rejection> {
        let host = &self.node.host;
        let routed = self.node.host.now();
        request.details.routed = Some(routed);
        let admitted = match request.arrival.overrides.time_left(routed.since(request.arrival.started)) {
            None => super::acquire(self, request, call, route, routed).await,
            Some(left) => host
                .timeout(left, Box::pin(super::acquire(self, request, call, route, routed)))
                .await
                .map_err(|Elapsed| overrides::expired_in_admission())?,
        };
        let CallRequest { arrival, caller, details } = request;
        let is_mcp = arrival.operation == Operation::Mcp;
        if !arrival.is_dry_run() {
            self.count_decision(&admitted);
            admitted.iter().filter(|_permit| !is_mcp).for_each(|permit| self.count_downgrade(caller, permit));
        }
        admitted.map_err(|denied| {
            (details.budget, details.limit) = (denied.budget(), denied.limit());
            details.budget_statuses = self.budgets.statuses(route.payers(), &route.hold_amounts());
            let remedy = if is_mcp { None } else { super::rejections::remedy(&denied, call, route) };
            denied.into_rejection_with(host.now(), host.wall(), arrival.target.form.api, remedy.as_deref())
        })
    }

    /// Checks the tenant, app and key limits for a request that uses no model.
    ///
    /// # Errors
    /// [`AdmissionError`] if a limit is reached.
    pub async fn check_caller_limits(
        &self,
        caller: &Caller,
    ) -> Result<(LimitPermits, RateLimitStatus), AdmissionError> {
        let principal = caller.principal();
        let limit_request = |level, limiter: &SharedLimiter| LimitRequest {
            level,
            limiter: Arc::clone(limiter),
            cost: Cost { is_new_call: true, ..Cost::default() },
        };
        let limit_requests = [
            limit_request(LimitLevel::Tenant, &principal.tenant_limiter),
            limit_request(LimitLevel::App, &principal.app_limiter),
            limit_request(LimitLevel::Key, &principal.key_limiter),
        ];
        let (mut permits, mut allowance) =
            LimitPermits::acquire(&self.limit_queue, &limit_requests, self.node.host.now())
                .map_err(AdmissionError::Limit)?;
        permits.confirm(&mut allowance).await.map_err(AdmissionError::Limit)?;
        permits.settle(0);
        Ok((permits, allowance))
    }

    /// Like [`Self::reject`], and names the limit in the request's records.
    pub fn refuse(&self, request: &mut CallRequest, denied: AdmissionError) -> Rejection {
        request.details.limit = denied.limit();
        self.reject(denied, request.arrival.target.form.api)
    }

    /// Counts a refusal and builds the client's error.
    pub fn reject(&self, denied: AdmissionError, api: ClientApi) -> Rejection {
        self.count_refusal(&denied);
        denied.into_rejection(self.node.host.now(), self.node.host.wall(), api)
    }

    /// Counts an admission decision, and any wait for credit.
    fn count_decision(&self, admitted: &Result<AdmissionPermit, AdmissionError>) {
        match admitted {
            Ok(permit) if permit.waited() => self.node.metrics.record_credit_wait(true),
            Err(AdmissionError::Budget(
                BudgetError::Exceeded { waited: true, .. } | BudgetError::Busy { .. },
                _,
            )) => {
                self.node.metrics.record_credit_wait(false);
            }
            Ok(_) | Err(_) => {}
        }
        if let Err(denied) = admitted {
            self.count_refusal(denied);
        }
    }

    /// Counts a refusal by a limit or a budget.
    #[cold]
    fn count_refusal(&self, denied: &AdmissionError) {
        let (level, what) = denied.level_and_resource();
        self.node.metrics.record_refusal(level, what);
    }

    /// Counts a call if a budget made it cheaper.
    pub(super) fn count_downgrade(&self, caller: &Caller, permit: &AdmissionPermit) {
        let kinds = permit.downgrade;
        if !kinds.any() {
            return;
        }
        let reason =
            if kinds.tool_uses || permit.lowered_cap.as_ref().is_some_and(|lowered| lowered.is_downgrade) {
                "shortfall"
            } else if kinds.output_cap || kinds.cheapest_model || kinds.features_off {
                "threshold"
            } else {
                "substitute"
            };
        self.node.metrics.quality.record_downgrade(&caller.principal().tenant, reason);
    }

    /// Admits a cache hit. It counts as a request without tokens in the caller's limits, and holds nothing under any budget.
    /// The permit's empty hold yields the receipt.
    ///
    /// # Errors
    /// [`Rejection`] if a limit is reached.
    pub async fn admit_cache_hit(&self, request: &mut CallRequest) -> Result<AdmissionPermit, Rejection> {
        let (caller_limits, rate_limits) =
            self.check_caller_limits(&request.caller).await.map_err(|denied| self.refuse(request, denied))?;
        let held = self.budgets.hold(request.arrival.request, billing_identity(self, request), &[]).await;
        Ok(AdmissionPermit {
            hold: Some(held.map_err(|error| self.refuse(request, AdmissionError::Budget(error, None)))?),
            hold_amounts: Vec::new(),
            payers: Vec::new(),
            notices: Vec::new(),
            lowered_cap: None,
            conversation: None,
            downgrade: DowngradeKinds::default(),
            rate_limits,
            caller_limits,
            model_limits: None,
        })
    }
}
