//! The pool of a node's upstreams, grouped by model, and its reconfiguration.

pub(crate) mod adapters;
pub(crate) mod basic_check;
pub(crate) mod connections;
pub(crate) mod engine;
pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod instance;
mod learned_limits;
mod multiplexed;
pub(crate) mod pauses;
pub(crate) mod provider;
mod scrape;
pub(crate) mod server;
mod shares;
pub(crate) mod siblings;
pub(crate) mod silence;
mod validators;
pub(crate) mod waiting;
mod wildcards;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{LookupMap, ModelName, Mono, Name, RegionName};
use dialect::ApiAdapter;
use runtime::{AbortOnDrop, Host, Lock};
use telemetry::metrics::{KeyMetrics, LinkMetrics, QueueMetrics};
use telemetry::trace::Tracer;
use upstream::{KeyBlock, QueueLimits, UpstreamLimits};
use wire::call::{CallHead, ServeAt};
use wire::catalog::mapping::PayloadEncoding;
use wire::catalog::policy::replica::{QueueSettings, ReplicaPolicy};
use wire::catalog::{
    Dialect, Mapping, ModelSchema, Operation, RequestOverrides, ServingPolicy, UpstreamProfile,
};

use crate::pool::connections::{KeepAliveOptions, ServerPools};
use crate::pool::group::InstanceGroup;
use crate::pool::instance::{InstancePermit, UpstreamInstance};
use crate::pool::pauses::PauseFeed;
use crate::pool::provider::{KeySummary, ProviderAccount, UpstreamKey};
use crate::pool::waiting::{SlotQueue, SlotRequest, TriedTargets};
use crate::{Credential, HealthProbe, MemoryBudget, Origin, UpstreamTls};

/// Interval of connection pool maintenance.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// Limits and settings of an [`Egress`].
#[derive(Clone, Debug)]
pub struct EgressOptions {
    /// This node's name, recorded in each hop.
    pub node: Name,
    /// The entry that the node adds to the header `Via`.
    pub via: Option<http::HeaderValue>,
    /// TLS trust settings. With `None`, upstreams that use TLS are unreachable.
    pub tls: Option<UpstreamTls>,
    /// Maximum instances tried for one call within one `serve`.
    pub attempts: usize,
    /// Maximum size of a response other than an event stream, in bytes.
    pub max_reply: usize,
    /// Maximum size of a stream event in bytes. Also bounds a stream's buffer.
    pub max_event: usize,
    /// Maximum body size of a forwarded call, in bytes.
    pub max_request: usize,
    /// Memory budget for request bodies.
    pub bodies: MemoryBudget,
    /// Memory budget for responses other than event streams.
    pub responses: MemoryBudget,
    /// Memory for the chunks that distant nodes may refer to.
    pub retained_bytes: usize,
    /// Metrics of bodies on distant links.
    pub link: LinkMetrics,
    /// Idle timeout for connections whose peer announces none.
    pub idle_timeout: Duration,
    /// Maximum idle connections per server.
    pub max_idle: usize,
    /// Idle connections kept open in advance per server.
    pub min_idle: usize,
    /// Size limits and batch aging time of each model's queue.
    pub queue_limits: QueueLimits,
    /// The limits that this node shares with others.
    pub limits: crate::SharedLimits,
    /// Metrics of those queues.
    pub queue: QueueMetrics,
    /// Paces the requests that the node starts.
    pub cpu_gate: Arc<crate::CpuGate>,
    /// Paces the calls that it forwards.
    pub start_windows: Arc<crate::StartWindows>,
    /// Metrics of provider keys.
    pub keys: KeyMetrics,
    /// Exports spans.
    pub tracer: Tracer,
    /// The captures of raw exchanges.
    pub captures: crate::CaptureStore,
}

impl EgressOptions {
    /// The default memory for request bodies. One tenant's share of it holds 1,000 bodies of 1 MiB.
    pub const BODY_MEMORY_BYTES: usize = 1_536 << 20;

    /// Returns the defaults: 3 attempts; 32 MiB per response, 8 MiB per event and 64 MiB per forwarded body; 1 GiB of
    /// memory for responses; 1 to 256 idle connections with a 50 s timeout (common servers close after
    /// 60 s or more, or announce a shorter timeout); 256 queued calls, at most half from one tenant; batch calls yield
    /// for 10 s; no tracing.
    pub fn new(node: Name) -> Self {
        Self {
            node,
            via: None,
            tls: None,
            attempts: 3,
            max_reply: 32 << 20,
            max_event: json::framing::MAX_EVENT,
            max_request: 64 << 20,
            bodies: MemoryBudget::new(Self::BODY_MEMORY_BYTES),
            responses: MemoryBudget::new(1 << 30),
            retained_bytes: 256 << 20,
            link: LinkMetrics::default(),
            idle_timeout: Duration::from_secs(50),
            max_idle: 256,
            min_idle: 1,
            limits: crate::SharedLimits::default(),
            queue_limits: QueueLimits { total: 256, per_tenant: 128, batch_aging: Duration::from_secs(10) },
            queue: QueueMetrics::default(),
            cpu_gate: Arc::default(),
            start_windows: Arc::default(),
            keys: KeyMetrics::default(),
            tracer: Tracer::default(),
            captures: crate::CaptureStore::default(),
        }
    }

    /// These options with a gate that follows the processors of `host`, and with each queue's `metrics`.
    #[must_use]
    pub fn with_queues(self, host: &Host, metrics: impl Fn(&'static str) -> QueueMetrics) -> Self {
        let cpu_gate = Arc::new(crate::CpuGate::new(host, crate::ThreadPool::Async, metrics("cpu")));
        let start_windows = Arc::new(crate::StartWindows::new(metrics("cpu")));
        Self { queue: metrics("server"), cpu_gate, start_windows, ..self }
    }
}

/// A server of a model: a replica in this region, or a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upstream {
    /// Whether the upstream serves replica calls or provider calls.
    pub at: ServeAt,
    /// The model's name in the catalog.
    pub model: ModelName,
    /// The replica's or provider's name.
    pub name: Name,
    /// The upstream's API.
    pub dialect: Dialect,
    /// Converts responses to chat completions, if the dialect needs that.
    pub adapter: Option<ApiAdapter>,
    /// Request overrides relative to the dialect's defaults.
    pub request: RequestOverrides,
    /// The model's input and output schema.
    pub schema: Arc<ModelSchema>,
    /// Input tokens per second of audio, for upstreams that report seconds.
    pub tokens_per_s: Option<u32>,
    /// The upstream's name for the model.
    pub upstream_model: String,
    /// The base URL.
    pub origin: Origin,
    /// Provider API keys, identical for all upstreams with this name. May be empty.
    pub keys: Vec<UpstreamKey>,
    /// A replica's credential. Unlike a key it has no health of its own: a rejection counts against the replica.
    pub credential: Option<Credential>,
    /// Concurrency and rate limits across all keys.
    pub limits: UpstreamLimits,
    /// With `None` the location is unknown, so the upstream gets no calls with a residency restriction.
    pub region: Option<RegionName>,
    /// Load balancing and health settings, identical for all servers of a model.
    pub serving: Arc<ServingPolicy>,
    /// What it accepts, and how its responses are read.
    pub profile: Arc<UpstreamProfile>,
    /// The health check to run while the upstream is idle or ejected.
    pub probe: Option<HealthProbe>,
    /// The health check of a replica that cannot get `probe`.
    pub basic_check: Option<crate::BasicCheck>,
    /// The low-rank adapters that a replica should have.
    pub lora_adapters: Arc<crate::LoraAdapters>,
    /// A replica's weight, tags and standby role.
    pub policy: Arc<ReplicaPolicy>,
    /// The bounds of the model's queue, identical for all its servers.
    pub queue: QueueSettings,
}

impl Upstream {
    pub(crate) fn mapping(&self) -> Option<&Mapping> {
        self.adapter.as_ref()?.mapping()
    }

    /// Whether the upstream request for `call` is a streaming one.
    pub(crate) fn streams(&self, call: &CallHead) -> bool {
        match (self.mapping(), call.operation) {
            (Some(mapping), operation) => mapping.streams(call.stream || operation == Operation::Speech),
            (None, Operation::Infer) => call.stream && self.dialect == Dialect::TritonGrpc,
            (None, _other) => call.stream,
        }
    }

    /// Whether bodies are encoded as `MessagePack`.
    pub(crate) fn uses_msgpack(&self) -> bool {
        self.mapping().is_some_and(|mapping| mapping.encoding == PayloadEncoding::Msgpack)
    }
}

/// The client for a node's upstreams. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Egress {
    pub(crate) shared: Arc<EgressState>,
}

/// The upstream instances and provider accounts that all clones of `Egress` share.
#[derive(Debug)]
pub(crate) struct EgressState {
    pub(crate) host: Host,
    pub(crate) options: EgressOptions,
    pub(crate) keep_alive: KeepAliveOptions,
    pub(crate) groups: ArcSwap<Groups>,
    /// Removed instances that may still have calls in flight.
    pub(crate) retired: Lock<Vec<Arc<UpstreamInstance>>>,
    accounts: ArcSwap<Accounts>,
    servers: Lock<ServerPools>,
    pub(crate) batches: crate::batching::BatchLanes,
    pub(crate) prefixes: siblings::SharedPrefixes,
    pub(crate) chunks: crate::LinkChunks,
    /// The key from which cache salts are derived.
    pub(crate) salt_key: ArcSwap<ring::hmac::Key>,
    pauses: PauseFeed,
    served_names: wildcards::ServedNames,
    rotation: AtomicU32,
    sweeper: Lock<Option<AbortOnDrop<()>>>,
}

/// The instances of each model, in order of names.
type Groups = LookupMap<ModelName, InstanceGroup>;

/// The accounts of upstreams that have keys.
type Accounts = BTreeMap<(ServeAt, Name), Arc<ProviderAccount>>;

impl Egress {
    /// The memory budget for responses other than event streams.
    pub fn response_memory(&self) -> &MemoryBudget {
        &self.shared.options.responses
    }

    /// Creates a client with no upstreams. Must be called within a runtime.
    pub fn new(host: &Host, options: EgressOptions) -> Self {
        let keep_alive = KeepAliveOptions {
            idle_timeout: options.idle_timeout,
            max_idle: options.max_idle,
            min_idle: options.min_idle,
        };
        let shared = Arc::new(EgressState {
            host: host.clone(),
            chunks: crate::LinkChunks::new(host, &options),
            options,
            keep_alive,
            groups: ArcSwap::default(),
            retired: Lock::default(),
            accounts: ArcSwap::default(),
            servers: Lock::default(),
            batches: crate::batching::BatchLanes::default(),
            prefixes: siblings::SharedPrefixes::default(),
            salt_key: ArcSwap::from_pointee(ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &[])),
            pauses: PauseFeed::default(),
            served_names: wildcards::ServedNames::default(),
            rotation: AtomicU32::new(0),
            sweeper: Lock::new(None),
        });
        let sweeper =
            host.spawn("egress-sweep", sweep(host.clone(), Arc::downgrade(&shared))).abort_on_drop();
        *shared.sweeper.lock() = Some(sweeper);
        Self { shared }
    }

    /// Replaces the set of upstreams. Unchanged ones keep their connections, calls and health. Calls in flight at a
    /// removed upstream run to completion.
    pub fn install(&self, upstreams: Vec<Upstream>) {
        let old = self.shared.groups.load_full();
        let now = self.shared.host.now();
        let accounts = self.accounts(&upstreams, now);
        let mut groups = Groups::default();
        let mut servers = ServerPools::default();
        for spec in upstreams {
            let was = old.get(&spec.model);
            let before = was.and_then(|group| {
                group
                    .instances
                    .iter()
                    .find(|member| member.spec.name == spec.name && member.spec.at == spec.at)
            });
            let group = groups
                .entry(spec.model.clone())
                .or_insert_with(|| InstanceGroup::new(was, &spec.serving, || self.shared.new_queue()));
            let account = accounts.get(&(spec.at, spec.name.clone())).cloned();
            let connections = servers.pool_for(&spec.origin, &self.shared.servers.lock());
            let instance = match before {
                Some(same) if same.is_same(&spec) || base::mutant!(UpstreamKept) => Arc::clone(same),
                Some(moved) if moved.is_at(&spec.origin) => Arc::new(moved.with_spec(spec, account, now)),
                Some(_) | None => {
                    Arc::new(group.add_instance(spec, account, connections, was.is_some(), now))
                }
            };
            servers.add(&instance);
            group.push(instance, self.shared.options.queue_limits);
        }
        groups.sort_unstable_keys();
        for (account_id, account) in &accounts {
            let has = |group: &&InstanceGroup| {
                group
                    .instances
                    .iter()
                    .any(|member| (member.spec.at, &member.spec.name) == (account_id.0, &account_id.1))
            };
            account.set_queues(groups.values().filter(has).map(|group| Arc::clone(&group.queue)).collect());
        }
        let stays = |member: &UpstreamInstance| {
            groups
                .get(&member.spec.model)
                .is_some_and(|group| group.instances.iter().any(|new| new.index() == member.index()))
        };
        let gone: Vec<_> =
            old.values().flat_map(|group| &group.instances).filter(|member| !stays(member)).collect();
        self.shared.retired.lock().extend(gone.iter().copied().cloned());
        self.shared.prefixes.set_replicas(&groups);
        self.shared.groups.store(Arc::new(groups));
        gone.into_iter().for_each(|member| member.retire());
        self.shared.accounts.store(Arc::new(accounts));
        *self.shared.servers.lock() = servers;
        // Also wakes calls that are queued for a removed model.
        old.values().for_each(|group| self.shared.dispatch_queue(&group.queue));
        self.shared.maintain_pools();
        self.shared.load_new_adapters();
    }

    /// Builds the accounts for `upstreams`. Key state is reset if the provider's address changed.
    fn accounts(&self, upstreams: &[Upstream], now: Mono) -> Accounts {
        let old = self.shared.accounts.load();
        let groups = self.shared.groups.load();
        let mut accounts = Accounts::new();
        for spec in upstreams.iter().filter(|spec| !spec.keys.is_empty()) {
            let account_id = (spec.at, spec.name.clone());
            let stays = |member: &&Arc<UpstreamInstance>| {
                (member.spec.at, &member.spec.name) == (account_id.0, &account_id.1)
            };
            let moved = groups.values().flat_map(|group| &group.instances).find(stays);
            let before =
                old.get(&account_id).filter(|_| moved.is_some_and(|member| member.is_at(&spec.origin)));
            accounts.entry(account_id).or_insert_with(|| match before {
                Some(same) if same.has_keys(&spec.keys) => Arc::clone(same),
                Some(changed) => Arc::new(changed.with_keys(&spec.keys, now)),
                None => Arc::new(ProviderAccount::new(&spec.name, &spec.keys)),
            });
        }
        accounts
    }

    /// The limits that this node shares with others.
    pub fn shared_limits(&self) -> &crate::SharedLimits {
        &self.shared.options.limits
    }

    /// Lets the queued calls of every model try again.
    pub fn wake_queues(&self) {
        self.shared.groups.load().values().for_each(|group| self.shared.dispatch_queue(&group.queue));
    }

    /// Returns the status of every provider key.
    pub fn keys(&self) -> Vec<KeySummary> {
        let now = self.shared.host.now();
        self.shared.accounts.load().values().flat_map(|account| account.status(now)).collect()
    }

    /// Whether a local upstream serves `model` at `at`.
    pub fn serves(&self, at: ServeAt, model: &ModelName) -> bool {
        self.shared
            .groups
            .load()
            .get(model)
            .is_some_and(|group| group.instances.iter().any(|member| member.spec.at == at))
    }

    /// Returns the status of every instance.
    pub fn instances(&self) -> Vec<InstanceStatus> {
        let groups = self.shared.groups.load();
        let status = |member: &Arc<UpstreamInstance>| InstanceStatus {
            model: member.model.clone(),
            name: member.spec.name.clone(),
            serving: member.is_in_service(),
            outstanding: member.outstanding(),
            idle: member.idle(),
        };
        let mut all: Vec<_> = groups.values().flat_map(|group| &group.instances).map(status).collect();
        for named in groups.values().flat_map(InstanceGroup::named_groups) {
            all.extend(named.instances.iter().filter(|member| !member.is_in_service()).map(status));
        }
        all
    }
}

/// The status of an instance, as shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceStatus {
    pub model: ModelName,
    pub name: Name,
    /// Whether the instance is in service.
    pub serving: bool,
    /// Calls in flight.
    pub outstanding: u32,
    /// Idle connections.
    pub idle: usize,
}

/// A slot for a call, or the reason why there is none.
#[derive(Debug)]
pub(crate) enum SlotResult {
    Acquired(Box<InstancePermit>),
    /// Every instance is at capacity.
    Full {
        /// When a rate limit admits the call. `None` if another call must end first.
        until: Option<Mono>,
    },
    /// Every instance is at capacity and the queue is full.
    QueueFull {
        /// Suggested retry delay.
        after: Duration,
    },
    /// The configured rates of every instance admit the call only then.
    OverRate(Mono),
    Ejected(Mono),
    /// Every provider key is rate-limited or suspended, or every replica is rate-limited.
    KeysBlocked(KeyBlock),
    /// No replica has the call's low-rank adapter.
    AdapterMissing,
    None,
}

impl EgressState {
    /// Acquires a slot on an instance that is not in `tried`. A new call takes no slot that a queued call can use.
    pub(crate) fn acquire(self: &Arc<Self>, call: &CallHead, tried: &TriedTargets, now: Mono) -> SlotResult {
        let groups = self.groups.load();
        let Some(group) = groups.get(&call.model) else { return SlotResult::None };
        if !group.queue.is_empty() && call.takes_slot() {
            if !group.slots_differ && !group.has_share_for(SlotRequest::new(call, tried), now) {
                return SlotResult::Full { until: None };
            }
            // A slot may suit this call and none of the queued ones, which get their turn first.
            self.dispatch_queue(&group.queue);
        }
        self.acquire_now(SlotRequest::new(call, tried), now)
    }

    /// When the configured rates admit the call, if they now keep it from every instance.
    pub(crate) fn over_rate_until(&self, request: SlotRequest<'_>, now: Mono) -> Option<Mono> {
        let groups = self.groups.load();
        let instances = groups.get(&request.call.model)?.instances.iter();
        let usable = instances.filter(|member| request.may_use(member) && member.is_in_service());
        usable.map(|member| member.over_rate_until(&self.options.limits, request, now)).min().flatten()
    }

    pub(crate) fn queue(&self, model: &ModelName) -> Option<Arc<SlotQueue>> {
        self.groups.load().get(model).map(|group| Arc::clone(&group.queue))
    }

    pub(crate) fn new_queue(&self) -> Arc<SlotQueue> {
        Arc::new(SlotQueue::new(self.host.clone(), self.options.queue_limits, self.options.queue.clone()))
    }

    /// Acquires a slot without regard to the queue, for a call that is next in order.
    pub(crate) fn acquire_now(self: &Arc<Self>, request: SlotRequest<'_>, now: Mono) -> SlotResult {
        let rotation = self.rotation.fetch_add(1, Ordering::Relaxed);
        // A key or an instance can become unavailable between the check and the acquisition, so retry a few times.
        for _race in 0..4 {
            let groups = self.groups.load();
            let Some(group) = groups.get(&request.call.model) else { return SlotResult::None };
            let named = group.of_matched_name(request.call, now);
            match named.as_deref().unwrap_or(group).acquire(self, request, rotation, now) {
                Some(SlotResult::Ejected(_)) if !Arc::ptr_eq(&groups, &self.groups.load()) => {}
                Some(SlotResult::None) if adapters::requested(request.call).is_some() => {
                    return SlotResult::AdapterMissing;
                }
                Some(slot) => return slot,
                None => {}
            }
        }
        SlotResult::Full { until: None }
    }

    /// Sweeps the connection pools and pre-warms connections.
    fn maintain_pools(self: &Arc<Self>) {
        let now = self.host.now();
        let groups = self.groups.load();
        // Also catches capacity that appeared because an instance recovered or a limit was raised.
        groups.values().for_each(|group| self.dispatch_queue(&group.queue));
        let cold = self.servers.lock().sweep(now, self.keep_alive);
        for instance in cold {
            let shared = Arc::clone(self);
            let dial = async move { instance.prewarm(&shared.host, shared.options.tls.as_ref()).await };
            drop(self.host.spawn("egress-dial", dial));
        }
    }
}

async fn sweep(host: Host, shared: Weak<EgressState>) {
    loop {
        host.sleep(SWEEP_INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        shared.maintain_pools();
        shared.run_health_checks();
        shared.chunks.expire(host.now());
    }
}
