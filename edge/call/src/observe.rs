//! Reports requests that have ended. [`CallReporter::report`] gives one [`CallSummary`] to each sink, whether the request
//! was settled, rejected or replayed.

mod access_log;
pub mod attempts;
pub mod debug;
mod failures;
pub mod metrics;
mod outcomes;
mod recent;
mod refusals;
pub mod spans;
pub mod summary;

use std::sync::Arc;

use base::{Code, ModelName, RegionName, RequestId, TenantId, TenantName};
use edge_core::plan::{TargetAttempt, UpstreamPath};
use edge_front::config::Config;
use edge_front::identity::Caller;
use edge_front::rejection::Rejection;
use edge_link::budget::Budgets;
use edge_link::regions::{RegionSteering, RequestEnd};
use edge_route::arrival::Arrival;
use edge_route::context::NodeContext;
use edge_route::request::{CallRequest, RequestDetails};
use mesh::{FrameReceiver, FrameSender, MeshError};
use runtime::StopToken;
use telemetry::failures::FailureLog;
use telemetry::recent::{
    FindQuery, FindReply, RecentQuery, RecentRequests, RequestMark, SearchQuery, SearchReply,
};
use telemetry::record::{CallRecorder, RecordSampler};
use wire::exchange;
use wire::frame::FrameKind;
use wire::idempotency::ReplayedResponse;
use wire::regions::SiteName;
use wire::traffic::TrafficKey;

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
        record_traffic(self, summary);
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
    pub fn erase(&self, deleted: &[TenantId]) {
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

    /// Serves one query of a central node in the region `reader`.
    pub async fn serve_search(
        self: Arc<Self>,
        reader: RegionName,
        sender: FrameSender,
        receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let handle = |json: String| async move { answer(&self, reader, &json).await };
        mesh::serve(&exchange::REQUESTS, sender, receiver, handle).await
    }

    /// Serves central's lookup of one request: first its refusal, then its record in the failure log as JSON.
    pub async fn serve_lookup(
        self: Arc<Self>,
        mut sender: FrameSender,
        mut receiver: FrameReceiver,
    ) -> Result<(), MeshError> {
        let request = receiver.receive_request(&exchange::REFUSAL).await?;
        let mut failure = self.find_failure(request).await;
        let logged = failure.as_mut().and_then(|failure| failure.refusal.take());
        sender.send_reply(&exchange::REFUSAL, &logged.or_else(|| self.refusals.find(request))).await?;
        sender
            .send(FrameKind::RPC_REPLY, &failure.and_then(|failure| serde_json::to_string(&failure).ok()))
            .await?;
        sender.finish()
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

/// Counts a request, unless it is a replay or a shadow copy.
fn record_traffic(CallReporter { node, regions, .. }: &CallReporter, summary: &CallSummary<'_>) {
    if matches!(summary.end, CallEnd::Replayed) || summary.arrival.is_internal() {
        return;
    }
    let (model, site) = match summary.target() {
        Some(target) => (Some(target.candidate.model.name.clone()), site(node, target)),
        None => (configured(node, summary.details.requested_model.as_ref()), None),
    };
    let usage = summary.settled().map(|settled| settled.receipt.usage).unwrap_or_default();
    let end = RequestEnd {
        code: summary.code(),
        tokens: usage.input.saturating_add(usage.output),
        first_byte: summary.time_to_first_byte(),
    };
    let tenant = summary.caller.map(|caller| caller.principal().tenant.clone());
    regions.traffic.count(TrafficKey { tenant, model, site }, end);
}

/// The name, if it is that of a configured model. Clients can send arbitrary ones.
fn configured(node: &NodeContext, name: Option<&ModelName>) -> Option<ModelName> {
    name.filter(|name| node.snapshots.load().catalog().models.contains_key(name.as_str())).cloned()
}

fn site(node: &NodeContext, attempt: &TargetAttempt) -> Option<SiteName> {
    match &attempt.path {
        UpstreamPath::Local => Some(SiteName::Region(node.region.clone())),
        UpstreamPath::Peer(link) => Some(SiteName::Region(link.region.clone())),
        UpstreamPath::Central(_) | UpstreamPath::Direct => {
            attempt.candidate.model.provider.clone().map(SiteName::Provider)
        }
    }
}

/// Without an answer, central lists this edge as unresponsive.
async fn answer(reporter: &CallReporter, reader: RegionName, json: &str) -> Option<String> {
    match serde_json::from_str(json).ok()? {
        RecentQuery::Search(query) => serde_json::to_string(&search(reporter, query, reader).await?).ok(),
        RecentQuery::Find(query) => {
            serde_json::to_string(&find_request(reporter, &query, &reader).await).ok()
        }
    }
}

/// Searches the recent requests, and the failure log for the time before them.
async fn search(reporter: &CallReporter, query: SearchQuery, reader: RegionName) -> Option<SearchReply> {
    let recent = reporter.recent.clone();
    let sought = query.clone();
    let region = reader.clone();
    let searching = move || (recent.search(&sought, &region), recent.coverage());
    let in_memory = reporter.node.host.compute(searching).await.ok()?;
    let node = Arc::clone(&reporter.node);
    let may_send =
        move |id: &TenantId| node.snapshots.has_tenant(id).then(|| may_leave(&node, &id.name, &reader));
    reporter.failures.search(query, in_memory, Arc::new(may_send)).await
}

/// Whether a tenant's logged records may go to `reader`. The log does not say which country's rule applied, so all that
/// may have are respected.
fn may_leave(node: &NodeContext, tenant: &TenantName, reader: &RegionName) -> bool {
    let snapshot = node.snapshots.load();
    snapshot
        .catalog()
        .tenants
        .get(tenant)
        .is_none_or(|tenant| tenant.steering.of_work_in(&node.region).allows(reader))
}

/// Looks a request up among the recent ones, and else in the failure log, which also has the reason for a rejection.
pub async fn find_request(reporter: &CallReporter, query: &FindQuery, reader: &RegionName) -> FindReply {
    let recent = reporter.recent.clone();
    let sought = query.clone();
    let region = reader.clone();
    let mut reply =
        reporter.node.host.compute(move || recent.find(&sought, &region)).await.unwrap_or_default();
    if let Some((row, _timeline)) = &reply.recent {
        reply.refusal = reporter.refusals.find(query.request);
        if reply.refusal.is_some() || !row.marks.contains(&RequestMark::Refused) {
            return reply;
        }
    } else if reply.is_withheld || !query.reads_failure_log {
        return reply;
    }
    let logged = reporter.find_failure(query.request).await;
    let Some(mut failure) = logged.filter(|failure| query.tenants.includes(failure.tenant.as_ref())) else {
        return reply;
    };
    let must_stay = failure.tenant.as_ref().is_some_and(|name| !may_leave(&reporter.node, name, reader));
    if reply.recent.is_none() && must_stay {
        return FindReply::withheld();
    }
    FindReply { refusal: failure.refusal.take(), failure: Some(failure), ..reply }
}
