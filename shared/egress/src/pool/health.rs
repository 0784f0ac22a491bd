//! Active health checks and load reporting. Idle and failed instances are probed with a one-token inference,
//! outliers are ejected, metrics are scraped, and the load is reported for region steering. Each instance has at most
//! one task of each kind in progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, ModelName, Mono, Name, Priority, RequestId, TenantName, Tokens};
use bytes::Bytes;
use runtime::Task;
use upstream::{Occupancy, TripReason, WaitOutcome};
use wire::call::CallHead;
use wire::catalog::{Operation, Residency, Timeouts};
use wire::regions::{ReplicaOutage, ReplicaProblemKind, replica_key};

use crate::call::source::AttemptTimeouts;
use crate::call::{AttemptProgress, UpstreamAttempt, redact_message};
use crate::pool::adapters::POLL_INTERVAL;
use crate::pool::group::InstanceGroup;
use crate::pool::instance::{ChosenSeat, InstancePermit, UpstreamInstance, jitter};
use crate::pool::scrape::SCRAPE_INTERVAL;
use crate::pool::waiting::{SlotRequest, TriedTargets};
use crate::pool::{EgressState, SlotResult};
use crate::{Egress, Upstream};

/// The wait before a new server is identified, and between attempts. It ends before the first probe of an idle one.
const IDENTIFY_DELAY: Duration = Duration::from_secs(10);
/// Another program may take a server's place.
const IDENTIFY_INTERVAL: Duration = Duration::from_secs(300);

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
    /// The calls that wait at this node for a slot.
    pub queued: u32,
}

/// The background tasks of one instance, aborted on drop.
#[derive(Debug, Default)]
pub(crate) struct HealthCheckTasks {
    probe: RepeatedTask,
    identify: RepeatedTask,
    scrape: RepeatedTask,
    adapters: RepeatedTask,
}

/// The latest run of a task, and the earliest start of the next.
#[derive(Debug, Default)]
struct RepeatedTask(Option<Task<()>>, Mono);

impl RepeatedTask {
    fn is_due(&self, now: Mono) -> bool {
        now >= self.1 && self.0.as_ref().is_none_or(Task::is_finished)
    }
}

impl Drop for RepeatedTask {
    fn drop(&mut self) {
        self.0.iter().for_each(Task::abort);
    }
}

impl HealthCheckTasks {
    pub(super) fn pause_scrapes(&mut self, until: Mono) {
        self.scrape.1 = until;
    }

    /// Ends the tasks that follow outdated settings.
    pub(super) fn reconfigure(&mut self, old: &Upstream, new: &Upstream) {
        if (&old.serving, &old.credential) != (&new.serving, &new.credential) {
            (self.identify, self.scrape) = Default::default();
        }
        if old.lora_adapters != new.lora_adapters {
            self.adapters = RepeatedTask::default();
        }
    }
}

impl Egress {
    /// Returns the load of every model. `remote_load` gives the other edges' in-flight work by [`replica_key`], which
    /// load balancing uses from now on.
    pub fn loads(&self, remote_load: impl Fn(u64) -> (u32, Duration)) -> BTreeMap<ModelName, PoolLoad> {
        let now = self.shared.host.now();
        self.shared
            .groups
            .load()
            .iter()
            .map(|(model, group)| (model.clone(), group.load(&remote_load, now)))
            .collect()
    }

    /// Whether more than half of the replicas are out of service and fail their health checks, which go on without traffic.
    pub fn most_replicas_fail_checks(&self) -> bool {
        let groups = self.shared.groups.load();
        let all = || groups.values().flat_map(|group| &group.instances);
        let out = all().filter(|member| !member.is_in_service());
        let failing =
            out.filter(|member| member.server().lock().problems.contains_key(&ReplicaProblemKind::Probe));
        failing.count() * 2 > all().count()
    }

    /// Returns the highest memory utilization, in percent, of each model whose replicas report it.
    pub fn replica_memory(&self) -> Vec<(ModelName, u8)> {
        let now = self.shared.host.now();
        let groups = self.shared.groups.load();
        let percent = |group: &InstanceGroup| group.replicas.lock().occupancy(now).memory_percent;
        groups.iter().filter_map(|(model, group)| Some((model.clone(), percent(group)?))).collect()
    }

    /// Returns this node's in-flight calls and prefill backlog by [`replica_key`], including removed instances that
    /// still have calls.
    pub fn in_flight(&self) -> BTreeMap<u64, (u32, Duration)> {
        let mut all = BTreeMap::new();
        for group in self.shared.groups.load().values() {
            let counted: Vec<_> = group.replicas.lock().in_flight(self.shared.host.now()).collect();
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

    /// Whether the connection of a health check fails, or closes without a response.
    pub async fn is_unreachable(&self, spec: Upstream) -> bool {
        matches!(self.shared.probe_apart(spec, Vec::new()).await, Err((Code::UpstreamUnreachable, _)))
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
        self.shared.probe_apart(spec, headers).await.map_err(|(_code, why)| why)
    }
}

impl InstanceGroup {
    fn load(&self, remote_load: impl Fn(u64) -> (u32, Duration), now: Mono) -> PoolLoad {
        let queued = u32::try_from(self.queue.depth()).unwrap_or(u32::MAX);
        let others: Vec<_> =
            self.instances.iter().map(|member| (member.index(), remote_load(instance_key(member)))).collect();
        let mut replicas = self.replicas.lock();
        others.into_iter().for_each(|(index, load)| replicas.set_remote_load(index, load, now));
        let mut load = PoolLoad { occupancy: replicas.occupancy(now), outages: Vec::new(), queued };
        // While no replica answers its probes, a new call would wait at least as long, which turns other edges away too.
        let serving = self
            .instances
            .iter()
            .filter(|member| replicas.breaker(member.index()).is_some_and(|breaker| breaker.is_closed()));
        if let Some(delay) = serving.map(|member| member.probe_delay(now)).min().flatten() {
            load.occupancy.waits.iter_mut().for_each(|wait| *wait = delay.max(*wait));
        }
        for member in &self.instances {
            let Some(breaker) = replicas.breaker(member.index()).filter(|breaker| !breaker.is_closed())
            else {
                continue;
            };
            let reason = breaker.tripped().map(|trip| trip.as_str().to_owned());
            // Without a health check only a client's call can close the breaker, so advertise capacity to attract one.
            if reason.is_some()
                && !member.has_probe()
                && !member.server().lock().check.is_down()
                && breaker.blocks_until(now).is_none()
                && load.occupancy.waits.is_empty()
            {
                load.occupancy.waits.push(Duration::ZERO);
            }
            let reason =
                reason.or_else(|| member.spec.origin.is_unresolved().then(|| "no address in DNS".to_owned()));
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
            group.named_groups().iter().for_each(|named| named.replicas.lock().tick(now, jitter(now)));
            for member in group.instances.iter().filter(|member| !member.spec.origin.is_unresolved()) {
                self.check_health(group, member, now);
                self.observe_server(member, now);
                self.poll_adapters(member, now);
                self.check_queue(member, now);
            }
        }
    }

    /// Starts to load the adapters of a new configuration, for which calls may be waiting.
    pub(super) fn load_new_adapters(self: &Arc<Self>) {
        for member in self.groups.load().values().flat_map(|group| &group.instances) {
            self.poll_adapters(member, self.host.now());
        }
    }

    fn poll_adapters(self: &Arc<Self>, member: &Arc<UpstreamInstance>, now: Mono) {
        let mut tasks = member.health_checks().lock();
        if member.has_adapters() && tasks.adapters.is_due(now) {
            let task = self.host.spawn("adapters", Arc::clone(self).sync_adapters(Arc::clone(member)));
            tasks.adapters = RepeatedTask(Some(task), now + POLL_INTERVAL);
        }
    }

    fn check_health(self: &Arc<Self>, group: &InstanceGroup, member: &Arc<UpstreamInstance>, now: Mono) {
        let mut tasks = member.health_checks().lock();
        let is_busy = member.outstanding() > 0;
        if !tasks.probe.is_due(now) {
            return;
        }
        if member.has_probe() {
            let is_silent = member.is_in_service() && member.take_silence_probe(now);
            tasks.probe.0 = self.start_probe(group, member, is_silent, now);
        } else if member.spec.basic_check.is_none() {
            member.set_problem(ReplicaProblemKind::Probe, None);
            member.server().lock().check = upstream::CheckTracker::default();
        } else if member.server().lock().check.is_due(is_busy, now) {
            tasks.probe.0 =
                Some(self.host.spawn("egress-check", Arc::clone(self).run_basic_check(Arc::clone(member))));
        }
    }

    fn observe_server(self: &Arc<Self>, member: &Arc<UpstreamInstance>, now: Mono) {
        let mut tasks = member.health_checks().lock();
        if tasks.identify.1 == Mono::ZERO && member.engine().is_none() {
            tasks.identify.1 = now + IDENTIFY_DELAY;
        } else if member.spec.basic_check.is_some() && tasks.identify.is_due(now) {
            let wait = member.server().lock().kind.map_or(IDENTIFY_DELAY, |_known| IDENTIFY_INTERVAL);
            let shared = Arc::clone(self);
            let member = Arc::clone(member);
            let task = self.host.spawn("egress-identify", async move {
                shared.identify(&member).await;
                Box::pin(shared.inspect_engine(&member)).await;
            });
            tasks.identify = RepeatedTask(Some(task), now + wait);
        }
        if !member.is_scraped() {
            member.set_problem(ReplicaProblemKind::Metrics, None);
        } else if tasks.scrape.is_due(now) {
            let task = self.host.spawn("egress-scrape", Arc::clone(self).scrape(Arc::clone(member)));
            tasks.scrape = RepeatedTask(Some(task), now + SCRAPE_INTERVAL);
        }
    }

    fn start_probe(
        self: &Arc<Self>,
        group: &InstanceGroup,
        member: &Arc<UpstreamInstance>,
        is_silent: bool,
        now: Mono,
    ) -> Option<Task<()>> {
        let probe = member.spec.probe.as_ref()?;
        let mut replicas = group.replicas.lock();
        let due = replicas.probe(member.index(), Tokens(1), now);
        let may_queue = due.is_none() && is_silent;
        let ticket = if may_queue { replicas.acquire_at(member.index(), Tokens(1), now) } else { due }?;
        let shared = Arc::clone(self);
        let mut call = probe_head(&member.spec, probe);
        let body = probe.body.clone();
        // An idle server may need to load its model first. At a busy one, clients are waiting for the result, so
        // shorten the timeout. A server that hung may never answer the requests of that time.
        let has_hung = replicas
            .breaker(member.index())
            .is_some_and(|breaker| matches!(breaker.tripped(), Some(TripReason::Hung | TripReason::Asleep)));
        if member.outstanding() > 0 || is_silent || has_hung {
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
        // After a client's call, the model is loaded anyway.
        let follows_call = replicas.is_suspect(member.index());
        drop(replicas);
        permit.mark_probe(may_queue);
        let member = Arc::clone(member);
        Some(self.host.spawn("egress-probe", async move {
            if !follows_call && member.server().lock().kind.is_none() {
                Box::pin(shared.identify(&member)).await;
            }
            // The routine probes of many idle edges must not use up a rate that another edge needs.
            let is_routine = !follows_call && member.is_in_service();
            if member.has_probe() && !permit.confirm(call.tokens, is_routine).await {
                return;
            }
            if !member.has_probe() {
                return member.set_problem(ReplicaProblemKind::Probe, None);
            }
            let began = shared.host.now();
            let ticket = member.begin_probe(&call, began);
            let sent = shared.send_probe(permit, &call, body).await;
            if sent.is_ok() {
                member.time_probe(began, shared.host.now());
            }
            member.end_probe(
                ticket,
                WaitOutcome::of(sent.as_ref().err().map(|(code, _why)| *code)),
                shared.host.now(),
            );
            let failure = sent
                .err()
                .filter(|(code, _why)| !matches!(code, Code::UpstreamRateLimited | Code::Overloaded));
            if !may_queue || failure.is_none() {
                member.set_problem(
                    ReplicaProblemKind::Probe,
                    failure.as_ref().map(|(_code, why)| why.as_str()),
                );
            }
            Box::pin(shared.check_process(&member)).await;
        }))
    }

    /// Probes a server outside the pool, so that no circuit breaker is affected.
    pub(super) async fn probe_apart(
        self: &Arc<Self>,
        spec: Upstream,
        headers: Vec<(String, Vec<u8>)>,
    ) -> Result<(), (Code, String)> {
        let now = self.host.now();
        let mut group = InstanceGroup::new(None, &spec.serving, || self.new_queue());
        let instance = Arc::new(group.add_instance(
            Upstream { basic_check: None, ..spec },
            None,
            Arc::default(),
            false,
            now,
        ));
        group.instances.push(Arc::clone(&instance));
        let Some(probe) = &instance.spec.probe else {
            let connected = instance.connect(&self.host, self.options.tls.as_ref()).await;
            return connected
                .map(drop)
                .map_err(|_fault| (Code::UpstreamUnreachable, "cannot connect to the server".to_owned()));
        };
        let call = CallHead { headers, ..probe_head(&instance.spec, probe) };
        match group.acquire(self, SlotRequest::new(&call, &TriedTargets::default()), 0, now) {
            Some(SlotResult::Acquired(permit)) => self.send_probe(permit, &call, probe.body.clone()).await,
            Some(_) | None => {
                Err((Code::ModelOverloaded, "the server has no capacity for a request".to_owned()))
            }
        }
    }

    pub(super) async fn send_probe(
        self: &Arc<Self>,
        permit: Box<InstancePermit>,
        call: &CallHead,
        body: Bytes,
    ) -> Result<(), (Code, String)> {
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
            let why = match error.message.contains(&*error.upstream_message) {
                true => redact_message(&error.message).into(),
                false => format!("{}: {}", redact_message(&error.message), error.upstream_message),
            };
            let status = error.status.map(|status| format!(" (status {status})")).unwrap_or_default();
            (error.verdict.code, why + &status)
        })
    }
}

fn instance_key(member: &UpstreamInstance) -> u64 {
    replica_key(&member.spec.model, &member.spec.name)
}

pub(super) fn probe_head(spec: &Upstream, probe: &HealthProbe) -> CallHead {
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
        prompt: Default::default(),
        keys: Default::default(),
        native_responses: false,
        is_compaction: false,
        batch_line: None,
        wildcard_match: None,
        retries: None,
        batch: None,
        replica_tags: Default::default(),
        shortened: Default::default(),
        may_retain: Default::default(),
        credential: Default::default(),
        purpose: Default::default(),
    }
}
