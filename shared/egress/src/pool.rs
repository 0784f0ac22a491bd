//! The upstreams a node has: which models they serve, in which instances.

pub(crate) mod group;
pub(crate) mod health;
pub(crate) mod instance;
pub(crate) mod provider;
pub(crate) mod waiting;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{ModelName, Mono, Name, RegionName};
use dialect::ApiAdapter;
use runtime::{AbortOnDrop, Host, Lock};
use telemetry::metrics::{KeyMetrics, QueueMetrics};
use telemetry::trace::Tracer;
use upstream::{KeyBlock, QueueLimits, UpstreamLimits};
use wire::call::{CallHead, ServeAt};
use wire::catalog::mapping::PayloadEncoding;
use wire::catalog::{Dialect, Mapping, ModelSchema, Operation, RequestOverrides, ServingPolicy};

use crate::pool::group::InstanceGroup;
use crate::pool::instance::{InstancePermit, KeepAliveOptions, UpstreamInstance};
use crate::pool::provider::{KeySummary, ProviderAccount, UpstreamKey};
use crate::pool::waiting::{SlotQueue, SlotRequest, TriedTargets};
use crate::{Credential, HealthProbe, InstanceStatus, MemoryBudget, Origin, UpstreamTls};

/// How often kept connections are looked at.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// Bounds and habits.
#[derive(Clone, Debug)]
pub struct EgressOptions {
    /// This node's name, in the tale of attempts.
    pub node: Name,
    /// Whom to trust among upstreams that speak TLS; `None`: those are unreachable.
    pub tls: Option<UpstreamTls>,
    /// Instances tried for one call within one `serve`.
    pub attempts: usize,
    /// Longest answer that is no event stream, in bytes.
    pub max_reply: usize,
    /// Longest event of a stream, in bytes; also what a stream may hold in memory.
    pub max_event: usize,
    /// Longest body of a forwarded call, in bytes.
    pub max_request: usize,
    /// Room for the bodies of calls.
    pub bodies: MemoryBudget,
    /// Room for answers that are no event streams.
    pub responses: MemoryBudget,
    /// How long a connection may rest when its peer announces nothing.
    pub idle_timeout: Duration,
    /// Most connections at rest per instance.
    pub max_idle: usize,
    /// Connections held ready per instance.
    pub min_idle: usize,
    /// Calls that may wait for a place at a model's instances, and how long batch work yields.
    pub queue_limits: QueueLimits,
    /// What is counted of those.
    pub queue: QueueMetrics,
    /// What is counted of providers' keys.
    pub keys: KeyMetrics,
    /// Where spans go.
    pub tracer: Tracer,
}

impl EgressOptions {
    /// The defaults of a node: 3 attempts, answers of 32 MiB, events of 8 MiB, forwarded bodies of 64 MiB,
    /// 1 GiB of bodies and 1 GiB of answers at once, connections
    /// that rest at most 50 s (common servers close after 60 s or more, or announce less), 256 of them, 1 ready, 256
    /// calls that wait for a place, half of them of one tenant at most, batch work yielding for 10 s, no traces.
    #[must_use]
    pub fn new(node: Name) -> Self {
        Self {
            node,
            tls: None,
            attempts: 3,
            max_reply: 32 << 20,
            max_event: dialect::MAX_EVENT,
            max_request: 64 << 20,
            bodies: MemoryBudget::new(1 << 30),
            responses: MemoryBudget::new(1 << 30),
            idle_timeout: Duration::from_secs(50),
            max_idle: 256,
            min_idle: 1,
            queue_limits: QueueLimits { total: 256, per_tenant: 128, batch_aging: Duration::from_secs(10) },
            queue: QueueMetrics::default(),
            keys: KeyMetrics::default(),
            tracer: Tracer::default(),
        }
    }
}

/// A server of a model: a replica in this region, or a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upstream {
    /// Which calls it is for.
    pub at: ServeAt,
    /// The model it serves, as the mesh names it.
    pub model: ModelName,
    /// The replica's or provider's name.
    pub name: Name,
    /// The API it speaks.
    pub dialect: Dialect,
    /// What makes chat completions of its answers, where its dialect needs that.
    pub adapter: Option<ApiAdapter>,
    /// Where its requests differ from its dialect's.
    pub request: RequestOverrides,
    /// What its model takes and gives.
    pub schema: Arc<ModelSchema>,
    /// Input tokens of a second of sound, where it reports seconds.
    pub tokens_per_s: Option<u32>,
    /// What it calls the model.
    pub upstream_model: String,
    /// Root of its API.
    pub origin: Origin,
    /// What makes us known to it, the same for every model of one name; without any, it is called without a credential.
    pub keys: Vec<UpstreamKey>,
    /// A replica's credential. Unlike a key it has no health of its own: a refusal counts against the replica.
    pub credential: Option<Credential>,
    /// What it takes, whichever key a call is made with.
    pub limits: UpstreamLimits,
    /// Where it is; `None`: anywhere, so it gets no calls that are bound.
    pub region: Option<RegionName>,
    /// How it is chosen and watched, the same for every server of one model.
    pub serving: Arc<ServingPolicy>,
    /// What it is asked when it is idle or out.
    pub probe: Option<HealthProbe>,
}

impl Upstream {
    pub(crate) fn mapping(&self) -> Option<&Mapping> {
        self.adapter.as_ref()?.mapping()
    }

    /// Whether it is asked for a stream.
    pub(crate) fn streams(&self, call: &CallHead) -> bool {
        match (self.mapping(), call.operation) {
            (Some(mapping), operation) => mapping.streams(call.stream || operation == Operation::Speech),
            (None, Operation::Infer) => call.stream && self.dialect == Dialect::TritonGrpc,
            (None, _other) => call.stream,
        }
    }

    /// Whether it speaks MessagePack.
    pub(crate) fn uses_msgpack(&self) -> bool {
        self.mapping().is_some_and(|mapping| mapping.encoding == PayloadEncoding::Msgpack)
    }
}

/// Talks to models. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Egress {
    pub(crate) shared: Arc<EgressState>,
}

#[derive(Debug)]
pub(crate) struct EgressState {
    pub(crate) host: Host,
    pub(crate) options: EgressOptions,
    pub(crate) keep_alive: KeepAliveOptions,
    pub(crate) groups: ArcSwap<Groups>,
    /// Instances that are gone and may still have calls.
    pub(crate) retired: Lock<Vec<Arc<UpstreamInstance>>>,
    accounts: ArcSwap<Accounts>,
    rotation: AtomicU32,
    sweeper: Lock<Option<AbortOnDrop<()>>>,
}

type Groups = BTreeMap<ModelName, InstanceGroup>;

/// The accounts of upstreams that have keys.
type Accounts = BTreeMap<(ServeAt, Name), Arc<ProviderAccount>>;

impl Egress {
    /// Room for answers that are no event streams.
    #[must_use]
    pub fn response_memory(&self) -> &MemoryBudget {
        &self.shared.options.responses
    }

    /// No upstreams yet. Call it within a runtime.
    #[must_use]
    pub fn new(host: &Host, options: EgressOptions) -> Self {
        let keep_alive = KeepAliveOptions {
            idle_timeout: options.idle_timeout,
            max_idle: options.max_idle,
            min_idle: options.min_idle,
        };
        let shared = Arc::new(EgressState {
            host: host.clone(),
            options,
            keep_alive,
            groups: ArcSwap::default(),
            retired: Lock::default(),
            accounts: ArcSwap::default(),
            rotation: AtomicU32::new(0),
            sweeper: Lock::new(None),
        });
        let sweeper =
            host.spawn("egress-sweep", sweep(host.clone(), Arc::downgrade(&shared))).abort_on_drop();
        *shared.sweeper.lock() = Some(sweeper);
        Self { shared }
    }

    /// Replaces the set of upstreams. What did not change keeps its connections, its calls and its health; calls under
    /// way at one that is gone run to their end.
    pub fn install(&self, upstreams: Vec<Upstream>) {
        let (old, now) = (self.shared.groups.load_full(), self.shared.host.now());
        let accounts = self.accounts(&upstreams, now);
        let mut groups = Groups::new();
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
            let instance = match before {
                Some(same) if same.is_same(&spec) || base::mutant!(UpstreamKept) => Arc::clone(same),
                Some(moved) if moved.is_at(&spec.origin) => Arc::new(moved.with_spec(spec, account, now)),
                Some(_) | None => Arc::new(group.add_instance(spec, account, was.is_some(), now)),
            };
            group.instances.push(instance);
        }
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
        self.shared.groups.store(Arc::new(groups));
        gone.into_iter().for_each(|member| member.retire());
        self.shared.accounts.store(Arc::new(accounts));
        // Also those who wait for what is gone now.
        old.values().for_each(|group| self.shared.dispatch_queue(&group.queue));
        self.shared.maintain_pools();
    }

    /// The accounts of `upstreams`. At another address nothing is known of a key.
    fn accounts(&self, upstreams: &[Upstream], now: Mono) -> Accounts {
        let (old, groups) = (self.shared.accounts.load(), self.shared.groups.load());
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

    /// How the keys of every account are, for operators.
    #[must_use]
    pub fn keys(&self) -> Vec<KeySummary> {
        let now = self.shared.host.now();
        self.shared.accounts.load().values().flat_map(|account| account.status(now)).collect()
    }

    /// Whether some upstream here serves `model` at `at`.
    #[must_use]
    pub fn serves(&self, at: ServeAt, model: &ModelName) -> bool {
        self.shared
            .groups
            .load()
            .get(model)
            .is_some_and(|group| group.instances.iter().any(|member| member.spec.at == at))
    }

    /// Every instance, for operators.
    #[must_use]
    pub fn instances(&self) -> Vec<InstanceStatus> {
        let groups = self.shared.groups.load();
        let status = |member: &Arc<UpstreamInstance>| InstanceStatus {
            model: member.spec.model.clone(),
            name: member.spec.name.clone(),
            serving: member.is_in_service(),
            outstanding: member.outstanding(),
            idle: member.idle(),
        };
        groups.values().flat_map(|group| &group.instances).map(status).collect()
    }
}

/// A call's place, or why there is none.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the large one is the usual one, on the path of every call")]
pub(crate) enum SlotResult {
    Acquired(InstancePermit),
    /// Every instance is full.
    Full {
        /// When rates let the call pass; `None`: once a call ends.
        until: Option<Mono>,
    },
    /// Every instance is full, and so is the line before them.
    QueueFull {
        /// When to come again.
        after: Duration,
    },
    Ejected(Mono),
    /// The provider keeps every key away.
    KeysBlocked(KeyBlock),
    None,
}

impl EgressState {
    /// A place for a new call where it was not `tried`: none before the calls that wait.
    pub(crate) fn acquire(self: &Arc<Self>, call: &CallHead, tried: &TriedTargets, now: Mono) -> SlotResult {
        match self.queue(&call.model) {
            Some(queue) if !queue.is_empty() => SlotResult::Full { until: None },
            Some(_empty) => self.acquire_now(SlotRequest::new(call, tried), now),
            None => SlotResult::None,
        }
    }

    /// The line before a model's instances.
    pub(crate) fn queue(&self, model: &ModelName) -> Option<Arc<SlotQueue>> {
        self.groups.load().get(model).map(|group| Arc::clone(&group.queue))
    }

    pub(crate) fn new_queue(&self) -> SlotQueue {
        SlotQueue::new(self.host.clone(), self.options.queue_limits, self.options.queue.clone())
    }

    /// A place for a call whose turn it is.
    pub(crate) fn acquire_now(self: &Arc<Self>, request: SlotRequest<'_>, now: Mono) -> SlotResult {
        let rotation = self.rotation.fetch_add(1, Ordering::Relaxed);
        // A key or an instance may be gone by the time it is taken; by then the others' offers tell the truth.
        for _race in 0..4 {
            let groups = self.groups.load();
            let Some(group) = groups.get(&request.call.model) else { return SlotResult::None };
            match group.acquire(self, request, rotation, now) {
                Some(SlotResult::Ejected(_)) if !Arc::ptr_eq(&groups, &self.groups.load()) => {}
                Some(slot) => return slot,
                None => {}
            }
        }
        SlotResult::Full { until: None }
    }

    /// Looks at every kept connection, and dials ahead of need.
    fn maintain_pools(self: &Arc<Self>) {
        let now = self.host.now();
        let groups = self.groups.load();
        // What came back or was given more room is noticed here at the latest.
        groups.values().for_each(|group| self.dispatch_queue(&group.queue));
        for instance in groups.values().flat_map(|group| &group.instances) {
            if instance.sweep(now, self.keep_alive) {
                let (shared, instance) = (Arc::clone(self), Arc::clone(instance));
                let dial = async move { instance.prewarm(&shared.host, shared.options.tls.as_ref()).await };
                drop(self.host.spawn("egress-dial", dial));
            }
        }
    }
}

async fn sweep(host: Host, shared: Weak<EgressState>) {
    loop {
        host.sleep(SWEEP_INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        shared.maintain_pools();
        shared.run_health_checks();
    }
}
