//! Active health checks and load reporting. Idle and failed instances are probed with a one-token inference,
//! outliers are ejected, metrics are scraped, and the load is reported for region steering. Each instance has at most
//! one probe and one scrape in progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, Name, Priority, RequestId, TenantName, Tokens};
use bytes::Bytes;
use runtime::Task;
use upstream::{Occupancy, ServerLoad};
use wire::call::CallHead;
use wire::catalog::{Operation, Residency, Timeouts};
use wire::regions::{ReplicaOutage, replica_key};

use crate::call::source::AttemptTimeouts;
use crate::call::{AttemptProgress, UpstreamAttempt};
use crate::pool::group::InstanceGroup;
use crate::pool::instance::{ChosenSeat, InstancePermit, UpstreamInstance, jitter};
use crate::pool::waiting::{SlotRequest, TriedTargets};
use crate::pool::{EgressState, SlotResult};
use crate::{Egress, Upstream, fetch};

/// The interval and timeout of metrics scrapes.
const SCRAPE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a metrics page.
const MAX_METRICS_BYTES: usize = 4 << 20;

/// A health check: the smallest valid request for a model, in its servers' dialect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthProbe {
    pub operation: Operation,
    /// The request body.
    pub body: Bytes,
    /// The model's timeouts.
    pub timeouts: Timeouts,
}

/// The load and outages of one model's instances.
#[derive(Clone, Debug)]
pub struct PoolLoad {
    /// The load of the instances in service.
    pub occupancy: Occupancy,
    /// The instances that are out of service.
    pub outages: Vec<ReplicaOutage>,
}

/// The probe and scrape tasks of one instance, aborted on drop.
#[derive(Debug, Default)]
pub(crate) struct HealthCheckTasks {
    probe: Option<Task<()>>,
    scrape: Option<Task<()>>,
    next_scrape: Mono,
}

impl Drop for HealthCheckTasks {
    fn drop(&mut self) {
        self.probe.iter().chain(&self.scrape).for_each(Task::abort);
    }
}

impl Egress {
    /// Returns the load of every model. `remote_load` gives the other edges' in-flight work by [`replica_key`], which
    /// load balancing uses from now on.
    #[must_use]
    pub fn loads(&self, remote_load: impl Fn(u64) -> (u32, Duration)) -> BTreeMap<ModelName, PoolLoad> {
        let now = self.shared.host.now();
        self.shared
            .groups
            .load()
            .iter()
            .map(|(model, group)| (model.clone(), group.load(&remote_load, now)))
            .collect()
    }

    /// Returns the highest memory utilization, in percent, of each model whose replicas report it.
    #[must_use]
    pub fn replica_memory(&self) -> Vec<(ModelName, u8)> {
        let (now, groups) = (self.shared.host.now(), self.shared.groups.load());
        let percent = |group: &InstanceGroup| group.replicas.lock().occupancy(now).memory_percent;
        groups.iter().filter_map(|(model, group)| Some((model.clone(), percent(group)?))).collect()
    }

    /// Returns this node's in-flight calls and prefill backlog by [`replica_key`], including removed instances that
    /// still have calls.
    #[must_use]
    pub fn in_flight(&self) -> BTreeMap<u64, (u32, Duration)> {
        let mut all = BTreeMap::new();
        for group in self.shared.groups.load().values() {
            let counted: Vec<_> = group.replicas.lock().in_flight().collect();
            all.extend(
                group
                    .instances
                    .iter()
                    .filter_map(|member| Some((instance_key(member), *counted.get(member.index())?))),
            );
        }
        for member in self.shared.retired.lock().iter() {
            all.entry(instance_key(member)).or_insert_with(|| (member.outstanding(), Duration::ZERO));
        }
        all
    }

    /// Runs the health check of a server that is not yet in service. A server without one must accept a connection.
    ///
    /// # Errors
    /// A description of the failure, for operators.
    pub async fn verify(&self, spec: Upstream) -> Result<(), String> {
        self.verify_with_headers(spec, Vec::new()).await
    }

    /// Like [`Egress::verify`], for a health check whose body is described by `headers`.
    ///
    /// # Errors
    /// A description of the failure, for operators.
    pub async fn verify_with_headers(
        &self,
        spec: Upstream,
        headers: Vec<(String, Vec<u8>)>,
    ) -> Result<(), String> {
        let (shared, now) = (&self.shared, self.shared.host.now());
        let mut group = InstanceGroup::new(None, &spec.serving, || shared.new_queue());
        let instance = Arc::new(group.add_instance(spec, None, false, now));
        group.instances.push(Arc::clone(&instance));
        let Some(probe) = &instance.spec.probe else {
            let connected = instance.connect(&shared.host, shared.options.tls.as_ref()).await;
            return connected.map(drop).map_err(|_fault| "cannot connect to the server".to_owned());
        };
        let call = CallHead { headers, ..probe_head(&instance.spec, probe) };
        match group.acquire(shared, SlotRequest::new(&call, &TriedTargets::default()), 0, now) {
            Some(SlotResult::Acquired(permit)) => shared.send_probe(permit, &call, probe.body.clone()).await,
            Some(_) | None => Err("the server has no capacity for a request".to_owned()),
        }
    }
}

impl InstanceGroup {
    fn load(&self, remote_load: impl Fn(u64) -> (u32, Duration), now: Mono) -> PoolLoad {
        let others: Vec<_> =
            self.instances.iter().map(|member| (member.index(), remote_load(instance_key(member)))).collect();
        let mut replicas = self.replicas.lock();
        others.into_iter().for_each(|(index, load)| replicas.set_remote_load(index, load, now));
        let mut load = PoolLoad { occupancy: replicas.occupancy(now), outages: Vec::new() };
        for member in &self.instances {
            let Some(breaker) =
                replicas.breaker(member.index()).filter(|breaker| breaker.traffic_share(now) <= 0.0)
            else {
                continue;
            };
            let reason = breaker.tripped().map(|trip| trip.as_str().to_owned());
            // Without a health check only a client's call can close the breaker, so advertise capacity to attract one.
            if reason.is_some()
                && member.spec.probe.is_none()
                && now >= breaker.next_probe()
                && load.occupancy.waits.is_empty()
            {
                load.occupancy.waits.push(Duration::ZERO);
            }
            load.outages.push(ReplicaOutage {
                model: member.spec.model.clone(),
                replica: member.spec.name.clone(),
                reason,
            });
        }
        load
    }
}

impl EgressState {
    pub(crate) fn run_health_checks(self: &Arc<Self>) {
        let now = self.host.now();
        self.retired.lock().retain(|member| member.outstanding() > 0);
        for group in self.groups.load().values() {
            group.replicas.lock().tick(now, jitter(now));
            for member in &group.instances {
                let mut tasks = member.health_checks().lock();
                if tasks.probe.as_ref().is_none_or(Task::is_finished) {
                    tasks.probe = self.start_probe(group, member, now);
                }
                if member.spec.serving.metrics_path.is_some() && now >= tasks.next_scrape {
                    let scraping =
                        self.host.timeout(SCRAPE_INTERVAL, Arc::clone(self).scrape(Arc::clone(member)));
                    tasks.scrape = Some(self.host.spawn("egress-scrape", async {
                        let _best_effort = scraping.await;
                    }));
                    tasks.next_scrape = now + SCRAPE_INTERVAL;
                }
            }
        }
    }

    fn start_probe(
        self: &Arc<Self>,
        group: &InstanceGroup,
        member: &Arc<UpstreamInstance>,
        now: Mono,
    ) -> Option<Task<()>> {
        let probe = member.spec.probe.as_ref()?;
        let mut replicas = group.replicas.lock();
        let ticket = replicas.probe(member.index(), Tokens(1), now)?;
        let (shared, mut call, body) =
            (Arc::clone(self), probe_head(&member.spec, probe), probe.body.clone());
        // An idle server may need to load its model first. At a busy one, clients are waiting for the result, so
        // shorten the timeout.
        if member.outstanding() > 0 {
            call.timeouts.first_byte_ms =
                call.timeouts.first_byte_ms.min(member.spec.serving.slow_ms.saturating_mul(3));
        }
        let mut permit = InstancePermit::acquire(
            member,
            ChosenSeat { replicas: &mut replicas, replica_ticket: ticket },
            &group.queue,
            self,
            now,
            SlotRequest::new(&call, &TriedTargets::default()),
        )?;
        drop(replicas);
        permit.mark_probe();
        Some(self.host.spawn("egress-probe", async move {
            if let Err(why) = shared.send_probe(permit, &call, body).await {
                tracing::debug!(model = %call.model, why, "health check failed");
            }
        }))
    }

    async fn send_probe(&self, permit: InstancePermit, call: &CallHead, body: Bytes) -> Result<(), String> {
        let now = self.host.now();
        let mut progress = AttemptProgress::begin(&permit, now, None);
        let attempt = UpstreamAttempt {
            shared: self,
            call,
            body: &body.into(),
            timeouts: AttemptTimeouts::new(call, now),
            is_retry: false,
        };
        attempt.run(permit, &mut progress).await.map(drop).map_err(|error| {
            match error.message.contains(&*error.upstream_message) {
                true => error.message.to_string(),
                false => format!("{}: {}", error.message, error.upstream_message),
            }
        })
    }

    async fn scrape(self: Arc<Self>, member: Arc<UpstreamInstance>) -> Option<()> {
        let spec = &member.spec;
        let request = http::Request::get(spec.serving.metrics_path.as_ref()?).body(Bytes::new()).ok()?;
        let root = spec.origin.root(spec.serving.metrics_port)?;
        let page =
            fetch(&self.host, self.options.tls.as_ref(), &root, request, MAX_METRICS_BYTES).await.ok()?;
        member.report_load(
            ServerLoad::from_prometheus(str::from_utf8(page.body()).ok()?, &spec.upstream_model),
            self.host.now(),
        );
        Some(())
    }
}

fn instance_key(member: &UpstreamInstance) -> u64 {
    replica_key(&member.spec.model, &member.spec.name)
}

fn probe_head(spec: &Upstream, probe: &HealthProbe) -> CallHead {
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
        // A passed deadline does not count against the server, so the other timeouts must expire first.
        timeouts: Timeouts {
            total_ms: connect_ms.saturating_add(first_byte_ms).saturating_add(idle_ms),
            ..probe.timeouts
        },
        queue_timeout_ms: 0,
        headers: Vec::new(),
        traceparent: None,
        tokens: 0,
        priority: Priority::Batch,
        weight: 1,
        dialect: spec.dialect,
        residency: Residency::default(),
        input: Tokens(1),
        session: None,
        prompt: base::Since::default(),
        native_responses: false.into(),
        is_compaction: false.into(),
        wildcard_match: None.into(),
        retries: None.into(),
        batch: None.into(),
        replica_tags: base::Since::default(),
        shortened: base::Since::default(),
        purpose: base::Since::default(),
    }
}
