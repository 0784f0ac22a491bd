//! Reports requests that have ended. [`CallReporter::report`] gives one [`CallSummary`] to each sink, whether the request
//! was settled, rejected or replayed.

mod access_log;
pub mod attempts;
pub mod debug;
mod failures;
pub mod metrics;
mod outcomes;
pub mod queries;
mod recent;
mod refusals;
pub mod spans;
pub mod summary;
mod traffic;

use std::sync::Arc;

use base::{Code, RequestId};
use edge_front::config::Config;
use edge_front::identity::Caller;
use edge_front::rejection::Rejection;
use edge_link::budget::Budgets;
use edge_link::regions::RegionSteering;
use edge_route::arrival::Arrival;
use edge_route::context::NodeContext;
use edge_route::request::{CallRequest, RequestDetails};
use runtime::StopToken;
use telemetry::failures::FailureLog;
use telemetry::recent::RecentRequests;
use telemetry::record::{CallRecorder, RecordSampler};
use wire::idempotency::ReplayedResponse;

use debug::DebugInfo;
use metrics::CallMetrics;
use refusals::RefusalLog;
use summary::{CallEnd, CallSummary, SentResponse, SettledCall};

/// The sinks of ended requests.
#[derive(Debug)]
pub struct CallReporter {
    node: Arc<NodeContext>,
    pub metrics: CallMetrics,
    access_log: CallRecorder,
    sampling: RecordSampler,
    pub failures: FailureLog,
    pub recent: RecentRequests,
    refusals: RefusalLog,
    regions: Arc<RegionSteering>,
    budgets: Budgets,
    /// Whether this node gives debug output to keys that may request it.
    allows_debug: bool,
}

/// A request until it is accepted or rejected. If it is dropped earlier, the client disconnected, and that is reported.
pub struct PendingRequest<'a> {
    reporter: &'a CallReporter,
    pub request: &'a mut CallRequest,
    is_decided: bool,
}

impl CallReporter {
    /// Starts the access log and the failure log.
    pub fn start(
        node: &Arc<NodeContext>,
        config: &Config,
        regions: &Arc<RegionSteering>,
        budgets: &Budgets,
        stop: &StopToken,
    ) -> Self {
        let host = &node.host;
        let record = &config.record;
        let dropped = &node.metrics.records_dropped;
        let failures = config.data.join("failures");
        Self {
            node: Arc::clone(node),
            metrics: CallMetrics::new(node.metrics.clone()),
            access_log: CallRecorder::start(host, record.sink.clone(), dropped.clone(), stop),
            sampling: RecordSampler::new(record.sampling),
            failures: FailureLog::start(host, failures, record.failure_bytes, dropped.clone(), stop.clone()),
            recent: RecentRequests::new(record.recent, host.wall()),
            refusals: RefusalLog::default(),
            regions: Arc::clone(regions),
            budgets: budgets.clone(),
            allows_debug: config.debug,
        }
    }

    /// Gives an ended request to every sink.
    pub fn report(&self, summary: &CallSummary<'_>) {
        if summary.arrival.is_dry_run() {
            return;
        }
        self.metrics.record(summary);
        let refusal =
            refusals::describe(summary, &self.budgets).filter(|_| !self.has_outlived_tenant(summary));
        failures::record(self, summary, refusal.as_ref());
        refusal.into_iter().for_each(|refusal| self.refusals.push(refusal));
        recent::record(self, summary);
        traffic::record(self, summary);
        outcomes::record(self, summary);
        if summary.caller.is_some() || self.refusals.admits_anonymous(summary.arrival.started) {
            access_log::record(self, summary);
            spans::record(&self.node, summary);
        }
        if let Some((tap, SettledCall { receipt, attempts, .. })) =
            summary.arrival.tap().zip(summary.settled())
        {
            let bound = attempts.last.as_ref().map(|(_target, bound)| *bound);
            tap.record(receipt, bound, &attempts.overhead, attempts.records());
        }
    }

    /// Removes the recent requests and refusals of deleted tenants.
    pub fn erase(&self, deleted: &[base::TenantId]) {
        let names: std::collections::BTreeSet<_> = deleted.iter().map(|id| &id.name).collect();
        self.recent.erase(&|tenant| names.contains(tenant));
        self.refusals.erase(|tenant| names.contains(tenant));
    }

    /// Whether the caller's tenant was deleted during the request, of which the edge then keeps no record.
    fn has_outlived_tenant(&self, summary: &CallSummary<'_>) -> bool {
        summary.caller.is_some_and(|caller| !self.node.snapshots.has_tenant(&caller.principal().tenant_id))
    }

    /// Reports a request that was not admitted, and adds its debug output to the rejection.
    pub fn reject(&self, request: &CallRequest, rejection: Rejection) -> Rejection {
        let CallRequest { arrival, caller, details } = request;
        self.report_rejection(arrival, Some(caller), details, &rejection);
        rejection
            .with_debug_header(self.debug_info(arrival, caller, details).and_then(DebugInfo::into_header))
    }

    /// Reports a request that failed authentication.
    pub fn reject_anonymous(&self, arrival: &Arrival, rejection: Rejection) -> Rejection {
        self.report_rejection(arrival, None, &RequestDetails::default(), &rejection);
        rejection
    }

    fn report_rejection(
        &self,
        arrival: &Arrival,
        caller: Option<&Caller>,
        details: &RequestDetails,
        rejection: &Rejection,
    ) {
        let response = SentResponse { status: rejection.status(), ..SentResponse::default() };
        let ended = self.node.host.now();
        let end = CallEnd::Rejected(rejection);
        self.report(&CallSummary { arrival, caller, details, response, ended, end });
    }

    /// Reports a request that gets the response of the request `first` again.
    pub fn report_replay(&self, request: &CallRequest, first: RequestId, stored: &ReplayedResponse) {
        let CallRequest { arrival, caller, details } = request;
        let status = stored.status;
        let bytes = stored.body.len() as u64;
        let response = SentResponse { status, bytes, replay_of: Some(first), ..SentResponse::default() };
        let ended = self.node.host.now();
        let end = CallEnd::Replayed;
        self.report(&CallSummary { arrival, caller: Some(caller), details, response, ended, end });
    }
}

impl<'a> PendingRequest<'a> {
    pub const fn new(reporter: &'a CallReporter, request: &'a mut CallRequest) -> Self {
        Self { reporter, request, is_decided: false }
    }

    /// Passes the decision on, and reports it if it is a rejection.
    pub fn decide<T>(mut self, decision: Result<T, Rejection>) -> Result<T, Rejection> {
        self.is_decided = true;
        decision.map_err(|rejection| self.reporter.reject(self.request, rejection))
    }
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if !self.is_decided {
            let CallRequest { arrival, caller, details } = &*self.request;
            let gone = Rejection::new(Code::CallerGone, "The client disconnected.");
            self.reporter.report_rejection(arrival, Some(caller), details, &gone);
        }
    }
}
