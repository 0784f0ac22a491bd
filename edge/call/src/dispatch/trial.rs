//! Reports attempts to the silence detector, and limits the wait of a trial: a call that tests a target which has stopped
//! answering.

use base::{Code, Mono, TenantName};
use edge_core::bound::CostBound;
use edge_core::plan::TargetAttempt;
use edge_link::regions::silence::AttemptWait;
use edge_route::convert::ParsedCall;
use edge_route::routing::{CallRoute, standing};
use egress::CallError;
use upstream::{CallWork, Suspicion};
use wire::call::CallHead;

use super::Dispatcher;

impl Dispatcher {
    /// Registers an attempt, unless the call's only target is a region, or its wait says nothing about the target.
    pub(super) fn begin_wait(
        &self,
        (attempt, bound): (&TargetAttempt, &CostBound),
        head: &CallHead,
        call: &ParsedCall,
        route: &CallRoute,
    ) -> Option<AttemptWait<'_>> {
        if head.batch_line == Some(base::ServiceTier::Flex) {
            return None;
        }
        let is_inference = head.passthrough().is_none() && !head.is_verification();
        let has_failover = route.has_other_target(&attempt.candidate);
        let silences = if has_failover { &self.regions.silences } else { &self.regions.sole_silences };
        let is_hosted = attempt.path.is_provider() && head.mcp().is_none();
        ((has_failover || is_hosted) && is_inference).then(|| {
            let reasons = standing::reasons(&attempt.candidate.model, call);
            let max_output = bound.output.filter(|_| head.operation.is_capped());
            let work = CallWork::new(head.responds_early(), head.input, max_output, reasons);
            silences.begin(attempt, &head.tenant, (head.queue_timeout_ms == 0).then_some(work))
        })
    }

    /// Waits for the deadline of a tenant's `trial`, and returns its failure unless the target has answered any call by then.
    pub(super) async fn wait_for_failed_trial(
        &self,
        attempt: &TargetAttempt,
        trial: Option<(TenantName, Mono)>,
    ) -> Option<Box<CallError>> {
        let (tenant, deadline) = trial?;
        Box::pin(self.host.sleep_until(deadline)).await;
        (self.suspicion(attempt, &tenant) != Suspicion::None)
            .then(|| CallError::aborted(Code::UpstreamTimeout, "The model has stopped answering.", true))
    }

    /// Whether the attempt's target seems to hang.
    pub(super) fn suspicion(&self, attempt: &TargetAttempt, tenant: &TenantName) -> Suspicion {
        self.regions.silences.suspicion(&attempt.candidate, &attempt.path, tenant)
    }
}
