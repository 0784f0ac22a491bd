//! What is done for instances beside calls: outliers are removed, idle and failed ones are asked for an inference of one token (RES-5),
//! their metrics are read, and their load is told to whoever steers. Each has one probe and one reading at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, Name, Priority, RequestId, TenantName, Tokens};
use bytes::Bytes;
use runtime::Task;
use upstream::{Gauges, Occupancy};
use wire::call::CallHead;
use wire::catalog::{Operation, Residency, Timeouts};
use wire::regions::{Outage, replica_key};

use crate::call::source::Limits;
use crate::call::{Attempt, Trial};
use crate::pool::group::Group;
use crate::pool::instance::{ChosenSeat, Instance, Lease, draw};
use crate::pool::waiting::{Tried, Wanted};
use crate::pool::{Place, Shared};
use crate::{Egress, Upstream, fetch};

/// Between two readings of metrics, and how long one may take.
const SCRAPE: Duration = Duration::from_secs(1);
/// Longest page of metrics, in bytes.
const LONGEST_PAGE: usize = 4 << 20;

/// The smallest call of a model, in its servers' dialect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// What it does.
    pub operation: Operation,
    /// What is sent.
    pub body: Bytes,
    /// The model's.
    pub timeouts: Timeouts,
}

/// How a model's instances are.
#[derive(Clone, Debug)]
pub struct PoolLoad {
    /// Of those that take calls.
    pub occupancy: Occupancy,
    /// Those that do not.
    pub outages: Vec<Outage>,
}

/// What is under way for one instance; it ends when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Watching {
    probe: Option<Task<()>>,
    scrape: Option<Task<()>>,
    next_scrape: Mono,
}

impl Drop for Watching {
    fn drop(&mut self) {
        self.probe.iter().chain(&self.scrape).for_each(Task::abort);
    }
}

impl Egress {
    /// How every model's instances are. `foreign` tells by [`replica_key`] what other edges have in flight, which counts from now on.
    #[must_use]
    pub fn loads(&self, foreign: impl Fn(u64) -> (u32, Duration)) -> BTreeMap<ModelName, PoolLoad> {
        let now = self.shared.host.now();
        self.shared
            .groups
            .load()
            .iter()
            .map(|(model, group)| (model.clone(), group.load(&foreign, now)))
            .collect()
    }

    /// This node's calls and their unread input, by [`replica_key`]: of every instance, and of those that are gone and still have calls.
    #[must_use]
    pub fn in_flight(&self) -> BTreeMap<u64, (u32, Duration)> {
        let mut all = BTreeMap::new();
        for group in self.shared.groups.load().values() {
            let counted: Vec<_> = group.replicas.lock().in_flight().collect();
            all.extend(group.instances.iter().filter_map(|one| Some((key(one), *counted.get(one.index())?))));
        }
        for one in self.shared.retired.lock().iter() {
            all.entry(key(one)).or_insert_with(|| (one.outstanding(), Duration::ZERO));
        }
        all
    }

    /// Has a server that gets no calls yet answer its probe; one without a probe must take a connection.
    ///
    /// # Errors
    /// Why it did not, in words for operators.
    pub async fn verify(&self, spec: Upstream) -> Result<(), String> {
        let (shared, now) = (&self.shared, self.shared.host.now());
        let mut group = Group::new(None, &spec.serving, || shared.no_line());
        let instance = Arc::new(group.enrol(spec, None, false, now));
        group.instances.push(Arc::clone(&instance));
        let Some(probe) = &instance.spec.probe else {
            let connected = instance.connect(&shared.host, shared.options.tls.as_ref()).await;
            return connected.map(drop).map_err(|_fault| "it takes no connection".to_owned());
        };
        let call = head(&instance.spec, probe);
        match group.place(shared, Wanted::by(&call, &Tried::default()), 0, now) {
            Some(Place::Taken(lease)) => shared.ask(lease, &call, probe.body.clone()).await,
            Some(_) | None => Err("it has no place for a call".to_owned()),
        }
    }
}

impl Group {
    fn load(&self, foreign: impl Fn(u64) -> (u32, Duration), now: Mono) -> PoolLoad {
        let others: BTreeMap<_, _> =
            self.instances.iter().map(|one| (one.index(), foreign(key(one)))).collect();
        let mut replicas = self.replicas.lock();
        replicas.set_foreign((0..).map(|index| others.get(&index).copied().unwrap_or_default()));
        let mut load = PoolLoad { occupancy: replicas.occupancy(now), outages: Vec::new() };
        for one in &self.instances {
            let Some(breaker) = replicas.breaker(one.index()).filter(|breaker| breaker.share(now) <= 0.0)
            else {
                continue;
            };
            let why = breaker.tripped().map(|trip| trip.as_str().to_owned());
            // Without a probe of our own, only a call can bring it back: calls must be asked for.
            if why.is_some()
                && one.spec.probe.is_none()
                && now >= breaker.next_probe()
                && load.occupancy.waits.is_empty()
            {
                load.occupancy.waits.push(Duration::ZERO);
            }
            load.outages.push(Outage { model: one.spec.model.clone(), replica: one.spec.name.clone(), why });
        }
        load
    }
}

impl Shared {
    pub(crate) fn watch(self: &Arc<Self>) {
        let now = self.host.now();
        self.retired.lock().retain(|one| one.outstanding() > 0);
        for group in self.groups.load().values() {
            group.replicas.lock().tick(now, draw(now));
            for one in &group.instances {
                let mut watching = one.watching().lock();
                if watching.probe.as_ref().is_none_or(Task::is_finished) {
                    watching.probe = self.probe(group, one, now);
                }
                if one.spec.serving.metrics_path.is_some() && now >= watching.next_scrape {
                    let scraping = self.host.timeout(SCRAPE, Arc::clone(self).scrape(Arc::clone(one)));
                    watching.scrape = Some(self.host.spawn("egress-scrape", async {
                        let _counted_here_alone = scraping.await;
                    }));
                    watching.next_scrape = now + SCRAPE;
                }
            }
        }
    }

    fn probe(self: &Arc<Self>, group: &Group, one: &Arc<Instance>, now: Mono) -> Option<Task<()>> {
        let probe = one.spec.probe.as_ref()?;
        let mut replicas = group.replicas.lock();
        let seat = replicas.probe(one.index(), Tokens(1), now)?;
        let (shared, mut call, body) = (Arc::clone(self), head(&one.spec, probe), probe.body.clone());
        // An idle server may have to load its model first; at a busy one callers wait for the verdict.
        if one.outstanding() > 0 {
            call.timeouts.first_byte_ms =
                call.timeouts.first_byte_ms.min(one.spec.serving.slow_ms.saturating_mul(3));
        }
        let mut lease = Lease::take(
            one,
            ChosenSeat { replicas: &mut replicas, seat },
            &group.line,
            self,
            now,
            Wanted::by(&call, &Tried::default()),
        )?;
        drop(replicas);
        lease.probes();
        Some(self.host.spawn("egress-probe", async move {
            if let Err(why) = shared.ask(lease, &call, body).await {
                tracing::debug!(model = %call.model, why, "a probe failed");
            }
        }))
    }

    async fn ask(&self, lease: Lease, call: &CallHead, body: Bytes) -> Result<(), String> {
        let now = self.host.now();
        let mut trial = Trial::begin(&lease, now, None);
        let attempt = Attempt {
            shared: self,
            call,
            body: &body.into(),
            limits: Limits::new(&call.timeouts, now),
            is_retry: false,
        };
        attempt
            .run(lease, &mut trial)
            .await
            .map(drop)
            .map_err(|ended| format!("{} {}", ended.message, ended.said).trim_end().to_owned())
    }

    async fn scrape(self: Arc<Self>, one: Arc<Instance>) -> Option<()> {
        let spec = &one.spec;
        let request = http::Request::get(spec.serving.metrics_path.as_ref()?).body(Bytes::new()).ok()?;
        let root = spec.origin.root(spec.serving.metrics_port)?;
        let page = fetch(&self.host, self.options.tls.as_ref(), &root, request, LONGEST_PAGE).await.ok()?;
        one.tell(Gauges::of_page(str::from_utf8(page.body()).ok()?, &spec.upstream_model), self.host.now());
        Some(())
    }
}

fn key(one: &Instance) -> u64 {
    replica_key(&one.spec.model, &one.spec.name)
}

fn head(spec: &Upstream, probe: &Probe) -> CallHead {
    let Timeouts { connect_ms, first_byte_ms, idle_ms, .. } = probe.timeouts;
    CallHead {
        request: RequestId::default(),
        attempt: 1,
        tenant: TenantName::mesh(),
        key: Name::mesh(),
        model: spec.model.clone(),
        operation: probe.operation,
        serve_at: spec.at,
        stream: false,
        hide_usage: false,
        // A deadline is the caller's fault, so a limit that is the server's must come first.
        timeouts: Timeouts {
            total_ms: connect_ms.saturating_add(first_byte_ms).saturating_add(idle_ms),
            ..probe.timeouts
        },
        place_ms: 0,
        headers: Vec::new(),
        traceparent: None,
        tokens: 0,
        priority: Priority::Batch,
        weight: 1,
        dialect: spec.dialect,
        residency: Residency::default(),
        input: Tokens(1),
        session: None,
    }
}
