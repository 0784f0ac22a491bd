//! Probes a target that a client's call has found silent or slow, with a request for one token.
//!
//! A probe is a call of the mesh's principal, in a task of its own. It goes only where that client's call may go, and
//! has none of its content. The provider's budgets pay for it as overhead.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono, Priority, RequestId};
use edge_core::plan::TargetAttempt;
use edge_front::snapshot::Principal;
use edge_link::regions::silence::AttemptWait;
use edge_route::arrival::origin::CallOrigin;
use edge_route::arrival::{Arrival, RequestHead};
use edge_route::convert::{ParsedCall, probe};
use edge_route::request::{CallRequest, RequestDetails};
use edge_route::routing::{CallRoute, DoubtedTarget, standing};
use http::HeaderMap;
use upstream::{CallWork, WaitOutcome};
use wire::call::CallHead;

use super::Dispatcher;
use crate::settle::{CallState, OpenCall, Settlement};

/// A probe is given up after this time, or twice the model's `slow_ms`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// A probe that is not admitted yet.
struct Probe {
    target: DoubtedTarget,
    request: CallRequest,
    call: ParsedCall,
    route: CallRoute,
    settlement: Arc<Settlement>,
    asked: Mono,
    due: Mono,
}

impl Dispatcher {
    /// Registers an attempt, unless the call's only target is a region, or its wait says nothing about the target.
    pub(super) fn begin_wait(
        &self,
        attempt: &TargetAttempt,
        head: &CallHead,
        call: &ParsedCall,
        route: &mut CallRoute,
    ) -> Option<AttemptWait<'_>> {
        let has_failover = route.has_other_target(&attempt.candidate);
        let is_hosted = attempt.path.is_provider() && head.mcp().is_none();
        let is_inference = head.passthrough().is_none() && !head.is_verification();
        if !(has_failover || is_hosted) || !is_inference || head.batch_line == Some(base::ServiceTier::Flex) {
            return None;
        }
        let reasons = standing::reasons(&attempt.candidate.model, call);
        let work =
            (head.queue_timeout_ms == 0).then(|| CallWork::new(head.responds_early(), head.input, reasons));
        let wait = self.regions.silences.begin(attempt, &head.tenant, work, has_failover);
        if wait.joins_silence() {
            route.doubted.push(attempt.clone().into());
        }
        Some(wait)
    }

    /// Starts the probes that are due at the targets which the call has found doubtful.
    pub fn start_probes(self: &Arc<Self>, call: &ParsedCall, route: &mut CallRoute, state: &CallState) {
        for target in std::mem::take(&mut route.doubted) {
            let Some(probe) = state.view().and_then(|open| self.take_probe(target, call, route, open)) else {
                continue;
            };
            let dispatcher = Arc::clone(self);
            let draining = probe.settlement.node.draining.clone();
            drop(self.host.spawn("probe", async move {
                tokio::select! {
                    biased;
                    () = draining.requested() => {}
                    () = Box::pin(dispatcher.run_probe(*probe)) => {}
                }
            }));
        }
    }

    #[cold]
    fn take_probe(
        &self,
        target: DoubtedTarget,
        call: &ParsedCall,
        route: &CallRoute,
        open: &OpenCall,
    ) -> Option<Box<Probe>> {
        let DoubtedTarget { candidate, path } = &target;
        let asked = self.host.now();
        let is_possible = probe::is_possible(candidate, call.operation());
        let due = match path {
            Some(path) => self.regions.silences.take_probe(candidate, path),
            None => (is_possible && self.router.standings.take_probe(candidate)).then_some(asked),
        }?;
        if let Some(path) = path.as_ref().filter(|_| !is_possible) {
            // A verdict that no probe can test any more ends.
            self.regions.silences.end_probe(candidate, path, WaitOutcome::Failed);
            return None;
        }
        let settlement = Arc::clone(&open.services);
        let (call, call_target) = probe::text_call(candidate.served_name(), call.operation())?;
        let head = RequestHead {
            request: RequestId::new(self.host.wall(), self.host.random_u128()),
            key: open.arrival.key,
            target: call_target,
            connection: Arc::clone(&open.arrival.connection),
            headers: HeaderMap::new(),
        };
        let request = CallRequest {
            arrival: Arrival::started_at(due, &settlement.node, head, CallOrigin::Probe).ok()?,
            caller: open.caller.replaced_by(Principal::of_mesh(Priority::Interactive, Vec::new())),
            details: RequestDetails::default(),
        };
        let route = route.for_probe(&settlement.node, candidate, &call)?;
        Some(Box::new(Probe { target, request, call, route, settlement, asked, due }))
    }

    async fn run_probe(self: Arc<Self>, probe: Probe) {
        let Probe {
            target: DoubtedTarget { candidate, path },
            request,
            call,
            mut route,
            settlement,
            asked,
            due,
        } = probe;
        self.host.sleep_until(due).await;
        let silences = &self.regions.silences;
        // The wait for credit is not the target's.
        let permit = settlement.admission.admit_internal(&request, &call, &route).await;
        if path.as_ref().is_some_and(|path| !silences.begin_probe(&candidate, path, asked)) {
            return;
        }
        let began = self.host.now();
        let sending = async {
            let permit = permit.map_err(|_refused| Code::BudgetExceeded)?;
            let planned =
                route.next_at(path.as_ref(), &self.view.load(), &self.regions).ok_or(Code::NoTarget)?;
            let (state, _headers) = settlement.open(request, &call, permit, Vec::new());
            self.send_once(Some(planned), &call, &mut route, state).await
        };
        let timeout = PROBE_TIMEOUT.max(Duration::from_millis(candidate.model.serving.slow_ms.into()) * 2);
        let outcome = self
            .host
            .timeout(timeout, sending)
            .await
            .map_or(WaitOutcome::Abandoned, |sent| WaitOutcome::of(sent.err()));
        match path {
            Some(path) => silences.end_probe(&candidate, &path, outcome),
            None if outcome == WaitOutcome::Failed => {}
            None => self.router.standings.record_probe(&candidate, self.host.now().since(began)),
        }
    }
}
