//! Builds the service of each stage, and authenticates callers. Only the modules that run stages see [`Edge`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{KeyHash, Mono};
use edge_call::admission::Admission;
use edge_call::dispatch::Dispatcher;
use edge_call::observe::CallReporter;
use edge_call::pacing::RequestPacer;
use edge_call::settle::Settlement;
use edge_core::readiness::Impairment;
use edge_front::config::{Config, CorsOrigins};
use edge_front::identity;
use edge_front::identity::verifier::TokenVerifier;
use edge_front::ingress::ConnectionInfo;
use edge_front::rejection::Rejection;
use edge_front::snapshot::SnapshotStore;
use edge_link::budget::Budgets;
use edge_route::arrival::origin::CallOrigin;
use edge_route::arrival::{Arrival, RequestHead};
use edge_route::context::NodeContext;
use edge_route::request::{CallRequest, RequestDetails};
use edge_route::routing::Router;
use edge_route::upload::Uploads;
use edge_stages::background::BackgroundResponses;
use edge_stages::cache::EdgeCache;
use edge_stages::guardrails::Guardrails;
use edge_stages::idempotency::{IdempotencyClient, IdempotencyStore};
use edge_stages::shadow::ShadowSender;
use edge_stages::store::ResponseStore;
use edge_stages::store::peers::PeerEdges;
use egress::EgressOptions;
use mesh::PeerLinks;
use runtime::{Host, StopToken};

use crate::mcp_servers::McpServers;

/// The services of an edge. Holds no per-call state; every part is thread-safe.
#[derive(Debug)]
pub struct Edge {
    pub host: Host,
    pub node: Arc<NodeContext>,
    pub snapshots: SnapshotStore,
    pub budgets: Budgets,
    pub token_verifier: TokenVerifier,
    pub cors: CorsOrigins,
    /// Set once mesh links and upstream pools are connected, or warm-up has timed out.
    pub warm: AtomicBool,
    /// The edge's announcement, and the state of its name server; `None` until it has tried to open its ports.
    pub dns: runtime::Lock<Option<wire::dns::DnsReport>>,
    /// The time until which resolvers may send clients of the managed zone here.
    pub dns_cached_until: runtime::Lock<Mono>,
    /// Notified when central removes this edge from the mesh.
    pub retired: tokio::sync::Notify,
    pub pacer: RequestPacer,
    pub uploads: Uploads,
    /// Stored responses of the Responses API, and the ids that providers have given to tenants.
    pub responses: Arc<ResponseStore>,
    pub background: Arc<BackgroundResponses>,
    pub idempotency: Arc<IdempotencyStore>,
    pub guardrails: Arc<Guardrails>,
    pub cache: Arc<EdgeCache>,
    pub router: Arc<Router>,
    pub admission: Arc<Admission>,
    pub dispatcher: Arc<Dispatcher>,
    pub(crate) shadows: Arc<ShadowSender>,
    pub settlement: Arc<Settlement>,
    pub reporter: Arc<CallReporter>,
    /// The lists and sessions of MCP servers.
    pub mcp: Arc<McpServers>,
}

impl Edge {
    /// Starts the services in dependency order. Their background tasks run until `stop`.
    pub fn start(
        node: NodeContext,
        config: &Config,
        budgets: Budgets,
        links: PeerLinks,
        egress: EgressOptions,
        stop: &StopToken,
    ) -> Self {
        let node = Arc::new(node);
        let pacer = RequestPacer::new(&node, &egress.cpu_gate);
        let replicas = egress::Egress::new(&node.host, egress.clone());
        let router = Arc::new(Router::new(&node, &budgets, replicas.prefixes()));
        let sharing = egress.limits.clone();
        let dispatcher = Arc::new(Dispatcher::new(&node, &router, replicas, egress, links.clone()));
        let admission = Arc::new(Admission::new(&node, &router.view, &budgets, sharing, dispatcher.clone()));
        let reporter = Arc::new(CallReporter::start(&node, config, &router.regions, &budgets, stop));
        let settlement = Arc::new(Settlement::new(&node, &router, &admission, &reporter));
        share_limits(&node, &links, &admission, &dispatcher, stop.clone());
        let claims = IdempotencyClient::new(&node.host, &links, &node.snapshots, &budgets);
        let providers = dispatcher.providers();
        let reply_memory = dispatcher.response_memory().clone();
        let peers = PeerEdges::new(&node, links, &router.regions);
        let responses =
            ResponseStore::start(&node, config, peers, dispatcher.egress(), reply_memory, stop.clone());
        Self {
            host: node.host.clone(),
            snapshots: node.snapshots.clone(),
            token_verifier: TokenVerifier::new(&node.host, &node.snapshots),
            cors: config.cors.clone(),
            warm: AtomicBool::new(false),
            dns: runtime::Lock::default(),
            dns_cached_until: runtime::Lock::default(),
            retired: tokio::sync::Notify::new(),
            pacer,
            uploads: Uploads::new(&node, config),
            background: Arc::new(BackgroundResponses::new(
                &responses,
                &settlement.pending,
                budgets.intents(),
            )),
            responses,
            guardrails: Arc::new(Guardrails::start(&node, &admission, providers, &config.data, stop)),
            idempotency: IdempotencyStore::start(
                &node,
                claims,
                dispatcher.response_memory().clone(),
                stop.clone(),
            ),
            cache: Arc::new(EdgeCache::new(&node, &router, &admission, &dispatcher)),
            shadows: Arc::new(ShadowSender::new(&node, &router, &admission, &dispatcher, &settlement)),
            mcp: Arc::new(McpServers::new(&node, &dispatcher)),
            node,
            budgets,
            router,
            admission,
            dispatcher,
            settlement,
            reporter,
        }
    }

    /// The stage of its start or shutdown in which the edge takes no clients.
    pub fn why_not_serving(&self) -> Option<&'static str> {
        if self.node.draining.is_requested() || self.node.lame_duck.load(Ordering::Relaxed) {
            Some("draining")
        } else if self.snapshots.age(self.host.now()) == Duration::MAX {
            Some("no configuration yet")
        } else if self.responses.is_loading() {
            Some("loading stored responses")
        } else {
            (!self.warm.load(Ordering::Relaxed)).then_some("warming up")
        }
    }

    /// The reason why load balancers and DNS should send clients elsewhere.
    pub fn why_not_ready(&self) -> Option<&'static str> {
        let readiness = self.dispatcher.regions().readiness.lock();
        // A write to the intent log that hangs holds locks which the update of readiness needs.
        let is_blocked = readiness.is_outdated(self.host.now()) && self.host.is_disk_stalled();
        let withdrawn = if is_blocked { Some(Impairment::DiskStall) } else { readiness.withdrawn() };
        drop(readiness);
        self.why_not_serving().or_else(|| Some(withdrawn?.reason()))
    }

    /// Starts a call: takes a slot of the node's limiter before any of the body is read.
    pub fn arrive(&self, head: RequestHead, origin: CallOrigin) -> Result<Box<Arrival>, Rejection> {
        // Bad credentials must not use up the node's request rate. Their refusal needs no slot, since it never waits.
        let limits = &self.node.limits.limits;
        let is_exempt = limits.requests_per_s.or(limits.requests_per_min).is_some()
            && self.authenticate(head.key, &head.connection).is_err();
        let api = head.target.form.api;
        let now = self.host.now();
        let permits = (!is_exempt).then(|| self.admission.enter_node(api, now)).transpose()?;
        let mut arrival = Arrival::started_at(now, &self.node, head, origin)?;
        arrival._node_permits = permits;
        Ok(arrival)
    }

    /// Finds the caller of a call. A failure is reported.
    pub fn authenticate_call(&self, arrival: Box<Arrival>) -> Result<CallRequest, Rejection> {
        let given = arrival.origin.caller().cloned();
        let mut caller = given
            .map_or_else(|| self.authenticate_at(arrival.started, arrival.key, &arrival.connection), Ok)
            .map_err(|unknown| self.reporter.reject_anonymous(&arrival, unknown.into()))?;
        if arrival.has_options && arrival.origin.caller().is_none() {
            let api = arrival.target.form.api;
            caller.credential =
                identity::client_credential::read(&arrival.headers, api, caller.snapshot()).map(Arc::new);
        }
        let details = RequestDetails { identified: Some(self.host.now()), ..RequestDetails::default() };
        let mut request = CallRequest { arrival, caller, details };
        edge_stages::guardrails::tags::mask(&mut request, None);
        Ok(request)
    }

    /// Authenticates `key` and applies the residency rules of the client's location.
    pub fn authenticate(
        &self,
        key: Result<KeyHash, identity::AuthError>,
        connection: &ConnectionInfo,
    ) -> Result<identity::Caller, identity::AuthError> {
        self.authenticate_at(self.host.now(), key, connection)
    }

    fn authenticate_at(
        &self,
        now: Mono,
        key: Result<KeyHash, identity::AuthError>,
        connection: &ConnectionInfo,
    ) -> Result<identity::Caller, identity::AuthError> {
        self.identify_client(now, key, connection)?.with_location(connection.location, &self.node.region)
    }

    /// The key that a request sent, or else the one that its connection's certificate authenticates.
    pub fn key_or_certificate(
        &self,
        sent: Result<KeyHash, identity::AuthError>,
        connection: &ConnectionInfo,
    ) -> Result<KeyHash, identity::AuthError> {
        let Some(certificate) = connection.peer.as_ref().and_then(|peer| peer.certificate.as_ref()) else {
            return sent;
        };
        identity::key_or_certificate(sent, certificate, &self.snapshots, (self.host.now(), self.host.wall()))
    }

    /// Authenticates `key`, and checks the client's address and certificate.
    pub fn identify_client(
        &self,
        now: Mono,
        key: Result<KeyHash, identity::AuthError>,
        connection: &ConnectionInfo,
    ) -> Result<identity::Caller, identity::AuthError> {
        let caller = identity::identify(key, &self.snapshots, now, || self.host.wall())?;
        if let Some(peer) = &connection.peer {
            identity::check_peer(peer, (&key?, caller.principal().as_ref()), || self.host.wall())?;
        }
        Ok(caller)
    }

    /// Authenticates `key` by this edge's configuration and clocks, for a client whose connection is already checked.
    pub fn identify(
        &self,
        key: Result<KeyHash, identity::AuthError>,
    ) -> Result<identity::Caller, identity::AuthError> {
        identity::identify(key, &self.snapshots, self.host.now(), || self.host.wall())
    }
}

/// Shares limits with other nodes until `stop`.
fn share_limits(
    node: &NodeContext,
    links: &PeerLinks,
    admission: &Admission,
    dispatcher: &Dispatcher,
    stop: StopToken,
) {
    let snapshots = node.snapshots.clone();
    let queue = admission.limit_queue.clone();
    let pools = [dispatcher.egress().clone(), dispatcher.providers().clone()];
    let sharing = admission.limit_queue.shared_limits().start(
        &node.host,
        links.clone(),
        node.metrics.shared_limits.clone(),
        Box::new(move || snapshots.nodes().to_vec()),
        Box::new(move || {
            queue.wake_waiters();
            pools.iter().for_each(egress::Egress::wake_queues);
        }),
    );
    drop(node.host.spawn("shared-limits", async move {
        tokio::select! {
            biased;
            () = stop.requested() => {}
            () = sharing => {}
        }
    }));
}
